fn on_event(stack: &mut Stack, now: Now, event: Event) {
    match event {
        Event::Membership(Joined(member)) if member.id.get() == 1 => {
            let request = Request::new("demo", "echo", Fingerprint::new(1), b"hello".into());
            stack.call(now, member.id, request).expect("node 1 is a member");
        }
        Event::Request(call, request) => {
            _ = stack.respond(now, call, Ok(request.body.into()));
            stack.leave(now);
        }
        Event::Response { result, .. } => println!("{result:?}"),
        _ => {}
    }
}

fn main() -> Result<(), Box<dyn std::error::Error>> {
    let seeds = ["127.0.0.1:7001".parse()?, "127.0.0.1:7002".parse()?];
    std::thread::spawn(move || run(2, "127.0.0.1:7002", &seeds).expect("node 2 runs"));
    run(1, "127.0.0.1:7001", &seeds)
}
