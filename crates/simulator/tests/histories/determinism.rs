//! Tests that simulations with the same seed are identical.

use simulator::{Plan, run};

#[test]
fn one_seed_is_one_history_and_another_seed_another() {
    let simulate = |seed| {
        let mut log = String::new();
        let plan = Plan { verbose: true, ..Plan::of_seed(seed) };
        let summary = run(&plan, &mut |line| {
            log.push_str(line);
            log.push('\n');
        });
        (summary.map_err(|violation| violation.to_string()), log)
    };
    for seed in [1, 2, 3] {
        let (first, again) = (simulate(seed), simulate(seed));
        assert!(first == again, "seed {seed} was {:?} and then {:?}", first.0, again.0);
        assert!(first.0.is_ok(), "{:?}", first.0);
    }
    assert_ne!(simulate(1).0, simulate(2).0);
}
