//! tokio's channels and lock, in openraft's traits.

use std::future::Future;
use std::ops::RangeInclusive;

use openraft::async_runtime::{
    self as traits, Mpsc, MpscReceiver, MpscSender, MpscWeakSender, Oneshot, OneshotSender,
    SendError, TryRecvError,
};
use tokio::sync::{self, mpsc, oneshot};

/// The bounded and the one-shot channels of [`OnNode`](crate::OnNode).
#[derive(Debug)]
pub enum Channels {}

/// One end of a channel.
#[derive(Clone, Debug)]
pub struct End<T>(T);

impl Mpsc for Channels {
    type Sender<T: Send> = End<mpsc::Sender<T>>;
    type Receiver<T: Send> = End<mpsc::Receiver<T>>;
    type WeakSender<T: Send> = End<mpsc::WeakSender<T>>;

    fn channel<T: Send>(buffer: usize) -> (Self::Sender<T>, Self::Receiver<T>) {
        let (sender, receiver) = mpsc::channel(buffer);
        (End(sender), End(receiver))
    }

    fn buffer_size_range() -> RangeInclusive<usize> {
        1..=sync::Semaphore::MAX_PERMITS
    }
}

impl<T: Send> MpscSender<Channels, T> for End<mpsc::Sender<T>> {
    async fn send(&self, message: T) -> Result<(), SendError<T>> {
        self.0.send(message).await.map_err(|error| SendError(error.0))
    }

    fn downgrade(&self) -> End<mpsc::WeakSender<T>> {
        End(self.0.downgrade())
    }
}

impl<T: Send> MpscWeakSender<Channels, T> for End<mpsc::WeakSender<T>> {
    fn upgrade(&self) -> Option<End<mpsc::Sender<T>>> {
        self.0.upgrade().map(End)
    }
}

impl<T: Send> MpscReceiver<T> for End<mpsc::Receiver<T>> {
    fn recv(&mut self) -> impl Future<Output = Option<T>> + Send {
        self.0.recv()
    }

    fn try_recv(&mut self) -> Result<T, TryRecvError> {
        self.0.try_recv().map_err(|error| match error {
            mpsc::error::TryRecvError::Empty => TryRecvError::Empty,
            mpsc::error::TryRecvError::Disconnected => TryRecvError::Disconnected,
        })
    }
}

impl Oneshot for Channels {
    type Sender<T: Send> = End<oneshot::Sender<T>>;
    type Receiver<T: Send> = oneshot::Receiver<T>;
    type ReceiverError = oneshot::error::RecvError;

    fn channel<T: Send>() -> (Self::Sender<T>, Self::Receiver<T>) {
        let (sender, receiver) = oneshot::channel();
        (End(sender), receiver)
    }
}

impl<T: Send> OneshotSender<T> for End<oneshot::Sender<T>> {
    fn send(self, value: T) -> Result<(), T> {
        self.0.send(value)
    }
}

/// The lock of [`OnNode`](crate::OnNode).
#[derive(Debug)]
pub struct Mutex<T>(sync::Mutex<T>);

impl<T: Send + 'static> traits::Mutex<T> for Mutex<T> {
    type Guard<'a> = sync::MutexGuard<'a, T>;

    fn new(value: T) -> Self {
        Self(sync::Mutex::new(value))
    }

    fn lock(&self) -> impl Future<Output = Self::Guard<'_>> + Send {
        self.0.lock()
    }
}
