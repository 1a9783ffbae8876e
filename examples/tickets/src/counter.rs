use chinwag::raft::StateMachine;

#[derive(Default)]
pub struct Counter {
    last: u64,
}

impl StateMachine for Counter {
    const NAME: &'static str = "counter";
    type Command = (); // there is only one: draw a number
    type Output = u64;
    type Query = ();
    type Answer = u64;
    type Snapshot = u64;

    fn apply(&mut self, (): ()) -> u64 {
        self.last += 1;
        self.last
    }

    fn query(&self, (): ()) -> u64 {
        self.last
    }

    fn snapshot(&self) -> u64 {
        self.last
    }

    fn restore(&mut self, last: u64) {
        self.last = last;
    }
}
