use super::*;

const SPAN: Duration = Duration::from_secs(90);

/// §4.16: exactly the members with bad links go out, soon, and stay out while the links are bad.
/// One that is cut off both ways is let back in once, because it may have been an outage.
#[test]
fn s4_16_members_with_bad_links_go_out_and_stay_out() {
    for (name, link) in LINKS {
        let report = measure(&Config::lan(), (12, 1), link, SPAN, 1);
        let is_out = report.out.len() == 1 && report.out[0] <= nanos(Duration::from_secs(15));
        assert!(is_out, "{name}: {report:?}");
        assert_eq!(report.returns, usize::from(link == Link::Cut), "{name}: {report:?}");
        assert_eq!((report.back.len(), report.well_dead), (1, 0), "{name}: {report:?}");
    }
}

/// §4.16.1, §4.16.2: nobody goes who is no worse than the others.
#[test]
fn s4_16_1_trouble_that_all_have_puts_nobody_out() {
    for (seed, members) in (1..).zip([3, 5]) {
        for (name, trouble) in TROUBLES {
            let out = wronged(&Config::lan(), members, trouble, SPAN, seed);
            assert_eq!(out, 0, "{name}, {members} members");
        }
    }
}
