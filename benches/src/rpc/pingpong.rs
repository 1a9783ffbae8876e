//! `PingPong`: one caller on one connection sends a length and a body, on a runtime's own sockets.
//! It shows what loopback and the runtime cost by themselves.

/// Defines the module `$name`. The runtimes' sockets have equal methods, but no trait in common.
macro_rules! pingpong {
    ($name:ident, $runtime:ident, $background:expr) => {
        pub(super) mod $name {
            use std::net::{Ipv4Addr, SocketAddr};
            use std::sync::Arc;

            use chinwag::Runtime;
            use $runtime::io::{AsyncReadExt as _, AsyncWriteExt as _};
            use $runtime::net::{TcpListener, TcpStream};

            use crate::rpc::contender::{Caller, Setup};

            pub(crate) struct PingPong(SocketAddr);

            impl Setup for PingPong {
                type Caller = Pinger;

                async fn start(runtime: Arc<dyn Runtime>, _: usize) -> Self {
                    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await;
                    let listener = listener.expect("a free port");
                    let addr = listener.local_addr().expect("bound");
                    runtime.spawn(Box::pin($background));
                    runtime.clone().spawn(Box::pin(async move {
                        while let Ok((stream, _)) = listener.accept().await {
                            stream.set_nodelay(true).expect("a socket");
                            runtime.spawn(Box::pin(async { _ = echo(stream).await }));
                        }
                    }));
                    Self(addr)
                }

                fn caller(&self, _: usize, size: usize) -> Pinger {
                    let len = u32::try_from(size).expect("a message of less than 4 GiB");
                    let mut message = len.to_le_bytes().to_vec();
                    message.resize(4 + size, 7);
                    Pinger { addr: self.0, stream: None, buf: vec![0; message.len()], message }
                }
            }

            async fn echo(mut stream: TcpStream) -> std::io::Result<()> {
                let mut message = vec![0; 4];
                loop {
                    message.truncate(4);
                    stream.read_exact(&mut message).await?;
                    let len = u32::from_le_bytes([message[0], message[1], message[2], message[3]]);
                    message.resize(4 + len as usize, 0);
                    stream.read_exact(&mut message[4..]).await?;
                    stream.write_all(&message).await?;
                }
            }

            pub(crate) struct Pinger {
                addr: SocketAddr,
                /// Connected by the first call.
                stream: Option<TcpStream>,
                message: Vec<u8>,
                buf: Vec<u8>,
            }

            impl Clone for Pinger {
                fn clone(&self) -> Self {
                    let message = self.message.clone();
                    Self { addr: self.addr, stream: None, message, buf: self.buf.clone() }
                }
            }

            impl Caller for Pinger {
                async fn call(&mut self) {
                    if self.stream.is_none() {
                        let stream = TcpStream::connect(self.addr).await.expect("it listens");
                        stream.set_nodelay(true).expect("a socket");
                        self.stream = Some(stream);
                    }
                    let stream = self.stream.as_mut().expect("connected");
                    stream.write_all(&self.message).await.expect("the connection is open");
                    stream.read_exact(&mut self.buf).await.expect("the connection is open");
                    assert_eq!(self.buf[..4], self.message[..4]);
                }
            }
        }
    };
}

pingpong!(on_tokio, tokio, async {});
// Every real program has a timer, and with one async-io splits its tree of timers in each poll.
pingpong!(on_smol, smol, async {
    smol::Timer::after(std::time::Duration::from_hours(1)).await;
});
