//! Posts requests to an OTLP/HTTP receiver.

use std::io::Write as _;

use anyhow::{Result, ensure};
use bytes::Bytes;
use flate2::Compression;
use flate2::write::GzEncoder;
use hyper::Request;
use hyper::header::{CONTENT_ENCODING, CONTENT_TYPE, HeaderValue};
use walpost_http::{Client as HttpClient, Limits, Response, TlsFiles};

use super::options::Options;

const MAX_RESPONSE_BYTES: usize = 64 << 10;

pub(super) struct Client {
    pub(super) options: Options,
    http: HttpClient,
}

impl Client {
    pub(super) fn new(options: Options) -> Result<Self> {
        let TlsFiles { certificate, key, .. } = &options.tls_files;
        let uses_certificate = certificate.is_some() && options.endpoint.scheme_str() == Some("https");
        ensure!(!uses_certificate || key.is_some(), "OTEL_EXPORTER_OTLP_CLIENT_KEY is not set");
        Ok(Self { http: HttpClient::new(&options.endpoint, &options.tls_files)?, options })
    }

    pub(super) async fn post(&self, body: &[u8]) -> Result<Response> {
        let request = self.request(body)?;
        let limits = Limits { timeout: self.options.timeout, max_bytes: MAX_RESPONSE_BYTES };
        Ok(self.http.send(request, limits).await?)
    }

    fn request(&self, body: &[u8]) -> Result<Request<Bytes>> {
        let Options { endpoint, headers, is_compressed, .. } = &self.options;
        let mut request = Request::post(endpoint.path_and_query().map_or("/", |path| path.as_str()))
            .header(CONTENT_TYPE, "application/x-protobuf")
            .body(Bytes::new())?;
        request.headers_mut().extend(headers.clone());
        *request.body_mut() = if *is_compressed {
            request.headers_mut().insert(CONTENT_ENCODING, HeaderValue::from_static("gzip"));
            let mut encoder = GzEncoder::new(Vec::new(), Compression::fast());
            encoder.write_all(body)?;
            encoder.finish()?.into()
        } else {
            body.to_vec().into()
        };
        Ok(request)
    }
}
