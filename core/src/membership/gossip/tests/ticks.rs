use core::time::Duration;

use super::super::*;

#[test]
fn news_is_pushed_twice_and_much_news_not_more_often() {
    let config = Config::lan();
    let usual = config.gossip_fanout;
    let mut ticks = Ticks::default();
    let at = |ms: u64| Instant::ZERO + Duration::from_millis(ms);
    ticks.arm(at(0));
    assert_eq!((ticks.due(), ticks.tick(at(0), &config)), (Some(at(0)), usual));
    ticks.push(at(5));
    assert_eq!(ticks.due(), Some(at(5)), "before the tick at 200 ms");
    assert_eq!((ticks.tick(at(5), &config), ticks.due()), (PUSH_FANOUT, Some(at(25))));
    ticks.push(at(6));
    assert_eq!(ticks.due(), Some(at(25)), "it goes along");
    assert_eq!((ticks.tick(at(25), &config), ticks.due()), (PUSH_FANOUT, Some(at(225))));
    ticks.push(at(30));
    assert_eq!(ticks.due(), Some(at(125)));
    assert_eq!(ticks.tick(at(125), &config), PUSH_FANOUT);
    ticks.rest();
    assert_eq!(ticks.due(), None);
    ticks.push(at(400));
    assert_eq!(ticks.due(), Some(at(400)), "what is left of the last one is no excuse");
}
