use std::sync::atomic::{AtomicUsize, Ordering};

use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpListener;

use super::*;

const LIMITS: Limits = Limits { timeout: Duration::from_secs(60), max_bytes: 100 };

async fn listen() -> (TcpListener, Client) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("http://{}", listener.local_addr().unwrap());
    (listener, Client::new(&url.parse().unwrap(), &TlsFiles::default()).unwrap())
}

/// Starts a server that gets the number of each request's connection, and closes it unless there is a response.
async fn client_of(respond: impl Fn(usize) -> Option<String> + Send + Sync + 'static) -> Client {
    let (listener, client) = listen().await;
    let respond = Arc::new(respond);
    tokio::spawn(async move {
        for number in 1..100 {
            let (mut stream, _) = listener.accept().await.unwrap();
            let respond = Arc::clone(&respond);
            tokio::spawn(async move {
                while stream.read(&mut [0; 1000]).await.is_ok_and(|bytes| bytes > 0)
                    && let Some(response) = respond(number)
                {
                    stream.write_all(response.as_bytes()).await.unwrap();
                }
            });
        }
    });
    client
}

fn numbered(connection: usize) -> String {
    format!("HTTP/1.1 200 OK\r\ncontent-length: 2\r\n\r\n{connection:02}")
}

async fn connection_used(client: &Client) -> Result<Bytes, Error> {
    let body = client.send(Request::default(), LIMITS).await?.body.unwrap();
    // A task returns the connection to the pool.
    tokio::task::yield_now().await;
    Ok(body)
}

#[test]
fn retry_after_is_a_number_or_a_date() {
    for (text, seconds) in [("7", Some(7)), ("Thu, 01 Jan 1970 00:01:00 GMT", Some(60)), ("soon", None)] {
        assert_eq!(delay(&HeaderValue::from_static(text), SystemTime::UNIX_EPOCH), seconds.map(Duration::from_secs));
    }
}

#[tokio::test]
async fn reuses_a_connection_for_its_lifetime_and_limits_the_body() {
    let client = client_of(|connection| Some(numbered(connection))).await;
    for _ in 0..2 {
        assert_eq!(connection_used(&client).await.unwrap(), "01");
    }
    client.pool(Instant::now() + LIFETIME);
    assert_eq!(connection_used(&client).await.unwrap(), "02");
    assert_eq!(client.send(Request::default(), Limits { max_bytes: 1, ..LIMITS }).await.unwrap().body, None);
}

#[tokio::test]
async fn request_on_a_forgotten_connection_is_repeated_once_on_a_new_one() {
    static FORGOTTEN: AtomicUsize = AtomicUsize::new(0);
    let client = client_of(|connection| (connection > FORGOTTEN.load(Ordering::Relaxed)).then(|| numbered(connection)));
    let client = client.await;
    tokio::try_join!(connection_used(&client), connection_used(&client), connection_used(&client)).unwrap();
    FORGOTTEN.store(3, Ordering::Relaxed);
    assert_eq!(connection_used(&client).await.unwrap(), "04");
    FORGOTTEN.store(6, Ordering::Relaxed);
    // The first request fails on connections 4 and 5. The second fails on a new one, so it is not repeated.
    for _ in 0..2 {
        assert!(matches!(connection_used(&client).await, Err(Error::Exchange(_))));
    }
    assert_eq!(connection_used(&client).await.unwrap(), "07");
}

#[tokio::test]
async fn odd_headers_do_not_hide_the_status() {
    for headers in ["a: 1\r\n 2\r\n".to_owned(), "a : 1\r\nno colon\r\n".to_owned(), "a: 1\r\n".repeat(300)] {
        let client = client_of(move |_| Some(format!("HTTP/1.1 204 OK\r\n{headers}\r\n"))).await;
        assert_eq!(client.send(Request::default(), LIMITS).await.unwrap().status, 204);
    }
}

#[tokio::test]
async fn keeps_the_status_of_a_stalled_body() {
    let client = client_of(|_| Some("HTTP/1.1 422 No\r\ncontent-length: 1\r\n\r\n".to_owned())).await;
    assert_eq!(client.send_for_status(Request::default(), LIMITS, Duration::ZERO).await.unwrap().status, 422);
}

#[tokio::test]
async fn distinguishes_a_silent_server_from_an_absent_one() {
    let (listener, client) = listen().await;
    let silent = client.send(Request::default(), Limits { timeout: Duration::from_secs(1), ..LIMITS }).await;
    assert!(matches!(silent, Err(Error::ResponseTimeout(_))), "{silent:?}");
    drop(listener);
    let absent = client.send(Request::default(), LIMITS).await;
    assert!(matches!(absent, Err(Error::Connect { .. })), "{absent:?}");
}
