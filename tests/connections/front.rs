//! A proxy in front of PostgreSQL that stands in for servers and poolers that the tests cannot install.

use std::io::{self, Read, Write};
use std::net::{Shutdown, TcpListener, TcpStream};
use std::thread;

/// What a front does with each connection. The clients must use `sslmode=disable`.
#[derive(Clone, Copy)]
pub(super) struct Front {
    /// The port that gets SQL sessions.
    pub(super) sql_port: u16,
    /// The port that gets replication connections.
    pub(super) replication_port: u16,
    /// Changes each of the client's messages, and keeps its length.
    pub(super) edit: fn(&mut [u8]),
}

impl Front {
    /// Starts to listen, and returns the superuser's URL for a database.
    pub(super) fn start(self, database: &str) -> String {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let port = listener.local_addr().unwrap().port();
        thread::spawn(move || {
            for client in listener.incoming().flatten() {
                thread::spawn(move || self.serve(client));
            }
        });
        format!("postgres://postgres@127.0.0.1:{port}/{database}?sslmode=disable")
    }

    fn serve(self, mut client: TcpStream) -> io::Result<()> {
        let mut startup = read_sized(&mut client)?;
        let is_replication = position_of(b"\0replication\0", &startup).is_some();
        let port = if is_replication { self.replication_port } else { self.sql_port };
        let mut server = TcpStream::connect(("127.0.0.1", port))?;
        client.set_nodelay(true)?;
        server.set_nodelay(true)?;
        (self.edit)(&mut startup);
        server.write_all(&startup)?;
        thread::scope(|scope| {
            scope.spawn(|| {
                let _ = io::copy(&mut &server, &mut &client);
                let _ = client.shutdown(Shutdown::Both);
            });
            let _ = self.forward_requests(&client, &server);
            server.shutdown(Shutdown::Both)
        })
    }

    fn forward_requests(self, mut client: &TcpStream, mut server: &TcpStream) -> io::Result<()> {
        loop {
            let mut request = read_tagged(&mut client)?;
            (self.edit)(&mut request);
            server.write_all(&request)?;
        }
    }
}

pub(super) fn position_of(needle: &[u8], message: &[u8]) -> Option<usize> {
    message.windows(needle.len()).position(|window| window == needle)
}

/// Reads the part of a message that starts with its length.
pub(super) fn read_sized(stream: &mut impl Read) -> io::Result<Vec<u8>> {
    let mut length = [0; 4];
    stream.read_exact(&mut length)?;
    let mut message = length.to_vec();
    message.resize(u32::from_be_bytes(length) as usize, 0);
    stream.read_exact(&mut message[4..])?;
    Ok(message)
}

pub(super) fn read_tagged(stream: &mut impl Read) -> io::Result<Vec<u8>> {
    let mut tag = [0];
    stream.read_exact(&mut tag)?;
    Ok([tag.to_vec(), read_sized(stream)?].concat())
}
