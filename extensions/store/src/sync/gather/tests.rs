use std::sync::Mutex;
use std::time::Duration;

use chinwag::{Code, Node, NodeId, Status};
use chinwag_sim::{World, check, millis};

use super::{ANSWERS_SINCE_MAX, Gathered, HEDGE_DELAY_MIN, HedgeDelay, Quota, Waits, gather};
use crate::model::lock;

const HEDGE_DELAY: Duration = Duration::from_millis(10);

/// A replica's response to a request, with its delay in milliseconds.
#[derive(Clone, Copy)]
enum Does {
    Answers(u64),
    Fails(u64),
}

use Does::{Answers, Fails};

/// The result of one `gather`, its duration, and each request's replica and time in milliseconds.
struct Asked {
    asked: Vec<(u64, u64)>,
    gathered: Gathered<u64>,
    took: u64,
}

impl Asked {
    fn answered(&self) -> Vec<u64> {
        self.gathered.answers.iter().map(|(node, _)| node.get()).collect()
    }
}

/// Runs `gather` on replicas 1, 2 and so on. `does` has each replica's group and response, and
/// `needs` the number of answers that each group must give.
async fn ask(world: &World, node: &Node, needs: &[usize], does: &[(usize, Does)]) -> Asked {
    let order = does.iter().zip(1..).map(|((group, _), id)| (NodeId::new(id), *group)).collect();
    let plan = Quota { needs: needs.to_vec(), order, backs_up_everywhere: false };
    let waits = Waits { backup: HEDGE_DELAY, remote: Vec::new(), lagging: Vec::new() };
    let asked = Mutex::new(Vec::new());
    let begun = world.now();
    let since = || u64::try_from((world.now() - begun).as_millis()).expect("short");
    let gathered = gather(
        node,
        &plan,
        &waits,
        || false,
        |id: NodeId| {
            lock(&asked).push((id.get(), since()));
            let (_, does) = does[usize::try_from(id.get()).expect("few") - 1];
            let (Answers(time) | Fails(time)) = does;
            let sleep = node.sleep(millis(time));
            async move {
                sleep.await;
                match does {
                    Answers(time) => Ok(time),
                    Fails(_) => Err(Status::new(Code::AppError, "as it is asked")),
                }
            }
        },
    );
    let gathered = gathered.await;
    let took = since();
    Asked { asked: asked.into_inner().expect("whole"), gathered, took }
}

/// PROTOCOL.md §6.3.1, §6.3.9.
#[test]
fn another_stands_in_for_one_that_fails_or_is_slow() {
    check(0..1, |world| async move {
        let nodes = world.cluster(1, |_: &Node| Ok::<(), !>(())).await;
        let node = &nodes[0];
        let all = |does: &[Does]| does.iter().map(|does| (0, *does)).collect::<Vec<_>>();

        // Only as many replicas are asked as are needed.
        let it = ask(&world, node, &[2], &all(&[Answers(3), Answers(5), Answers(1)])).await;
        assert_eq!((it.asked.as_slice(), it.took), (&[(1, 0), (2, 0)][..], 5));
        assert!(it.gathered.lacking == 0 && it.answered() == [1, 2]);

        // When a replica fails, the next one is asked at once.
        let it = ask(&world, node, &[2], &all(&[Fails(3), Answers(4), Fails(1), Answers(2)])).await;
        assert_eq!(it.asked, [(1, 0), (2, 0), (3, 3), (4, 4)]);
        assert!(it.gathered.lacking == 0 && it.answered() == [2, 4] && it.took == 6);
        assert_eq!(it.gathered.failures.len(), 2);

        // While replicas are slow, one more is asked every 10 ms, and none is asked twice.
        let it = ask(&world, node, &[1], &all(&[Answers(500), Answers(400), Answers(2)])).await;
        assert_eq!((it.asked.as_slice(), it.took), (&[(1, 0), (2, 10), (3, 20)][..], 22));
        assert!(it.gathered.lacking == 0 && it.answered() == [3]);

        // A slow replica has a substitute already, so its late failure causes no further request.
        let it = ask(&world, node, &[1], &all(&[Fails(12), Answers(15), Answers(1)])).await;
        assert_eq!((it.asked.as_slice(), it.took), (&[(1, 0), (2, 10), (3, 20)][..], 21));

        // When no replica is left to ask, the result says how many have answered.
        let it = ask(&world, node, &[2], &all(&[Fails(1), Answers(2), Fails(30)])).await;
        assert_eq!((it.gathered.lacking == 0, it.gathered.met, it.took), (false, 1, 31));
    });
}

/// A group stands for a data centre, which needs its own quorum.
#[test]
fn stand_ins_are_of_the_same_group() {
    check(0..1, |world| async move {
        let nodes = world.cluster(1, |_: &Node| Ok::<(), !>(())).await;
        let does = [
            (0, Answers(1)),
            (1, Fails(2)),
            (0, Answers(1)),
            (1, Answers(90)),
            (0, Answers(1)),
            (1, Answers(3)),
        ];
        let it = ask(&world, &nodes[0], &[1, 1], &does).await;
        assert_eq!(it.asked, [(1, 0), (2, 0), (4, 2), (6, 10)]);
        assert!(it.gathered.lacking == 0 && it.answered() == [1, 6]);
        let it = ask(&world, &nodes[0], &[3, 1], &does[..5]).await;
        assert_eq!(it.asked, [(1, 0), (3, 0), (5, 0), (2, 0), (4, 2)]);
        assert!(it.gathered.lacking == 0 && it.took == 92);
    });
}

#[test]
fn patience_is_what_99_of_100_answers_take() {
    let delay = HedgeDelay::default();
    let timeout = Duration::from_secs(5);
    assert_eq!(delay.wait(timeout), timeout / 50, "nothing is known");
    for _ in 0..ANSWERS_SINCE_MAX {
        delay.note(Duration::from_micros(300));
    }
    assert_eq!(delay.wait(timeout), HEDGE_DELAY_MIN);
    for time in (1..=200).map(Duration::from_millis) {
        delay.note(time);
    }
    assert_eq!(delay.wait(timeout), Duration::from_millis(198));
    assert_eq!(delay.wait(Duration::from_millis(100)), Duration::from_millis(50));
}
