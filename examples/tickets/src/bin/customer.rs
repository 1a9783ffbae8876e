use std::time::Duration;

use chinwag::Secret;
use chinwag::tokio::Guest;
use tickets::TicketsClient;

#[tokio::main]
async fn main() -> Result<(), tickets::Error> {
    let builder = Guest::builder(tickets::addresses()).cluster("tickets");
    let guest = builder.secret(Secret::from_file("tickets.key")?).connect().await?;
    let tickets = TicketsClient(guest.balanced());
    loop {
        match tickets.draw().await {
            Ok(number) => println!("ticket {}", *number),
            Err(status) if status.may_have_run() => println!("perhaps drawn: {status}"),
            Err(status) => println!("not drawn: {status}"),
        }
        tokio::time::sleep(Duration::from_millis(300)).await;
    }
}
