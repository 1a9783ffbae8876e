//! `send_all` cuts a buffer into the chunks that a method allows (`docs/streams.md`).

use chinwag::{Incoming, Outgoing, Raw, service};

use super::*;

struct Lengths;

#[service(name = "lengths")]
impl Lengths {
    /// Returns the length of each chunk.
    #[method(name = "upload", chunk_len_max = 100_000)]
    async fn upload(&self, mut chunks: Incoming<Raw>) -> Result<Vec<u64>, Status> {
        let mut lens = Vec::new();
        while let Some(chunk) = chunks.next().await {
            lens.push(chunk?.len() as u64);
        }
        Ok(lens)
    }

    #[method(name = "download")]
    async fn download(&self, len: usize, mut chunks: Outgoing<Raw>) -> Result<(), Status> {
        chunks.send_all(zeros(len).0).await
    }
}

#[test]
fn an_upload_is_cut_to_the_limit_of_its_method() {
    check(0..1, |world| async move {
        let (nodes, _) = cluster(&world, 2).await;
        nodes[1].add_service(Lengths).expect("added");

        for (len, expected) in
            [(0, &[][..]), (1, &[1]), (100_000, &[100_000]), (200_001, &[100_000, 100_000, 1])]
        {
            let mut call = LengthsClient(nodes[0].client(2)).upload().await.expect("opened");
            call.send_all(zeros(len).0).await.expect("sent");
            assert_eq!(call.reply().await.expect("answered").body.as_slice(), expected);
        }
    });
}

/// A node's stream to itself passes the chunks on as they are, so their addresses show a copy.
#[test]
fn a_download_consists_of_slices_of_the_buffer() {
    check(0..1, |world| async move {
        let (nodes, _) = cluster(&world, 1).await;
        nodes[0].add_service(Lengths).expect("added");
        let buffer = zeros(16 * MIB).0;

        let client = LengthsClient(nodes[0].client(1));
        let mut call = client.download(buffer.len()).await.expect("opened");
        for expected in buffer.chunks(64 * KIB) {
            let chunk = call.next().await.expect("no end").expect("a chunk");
            assert_eq!(chunk.as_ptr_range(), expected.as_ptr_range());
        }
        assert!(call.next().await.is_none());
    });
}
