//! One client's connection: framing, version negotiation and SASL. Requests are answered one at a time, as in Kafka.

use std::io::{self, IoSlice};
use std::net::IpAddr;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use bytes::Bytes;
use tokio::io::{AsyncBufReadExt, AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, BufReader};
use waltz_core::text::secret::Secret;

use crate::admission::Permit;
use crate::error::{Disconnect, ErrorCode, Malformed};
use crate::read::Fetcher;
use crate::wire::request::{Request, decode};
use crate::wire::{APIS, Api, Writer};
use crate::{Broker, Caller, api};

/// The longest request. It lets a producer with default settings get its error.
const REQUEST_BYTES: u32 = 2 << 20;
/// The longest request of a client that has no role yet.
const UNAUTHENTICATED_BYTES: u32 = 16 << 10;
/// How long a client without a role may keep a connection.
const AUTHENTICATION_TIMEOUT: Duration = Duration::from_secs(30);
/// How long the rest of a request may take once its first byte has arrived.
const FRAME_TIMEOUT: Duration = Duration::from_secs(30);

trait Stream: AsyncRead + AsyncWrite + Send + Unpin {}

impl<S: AsyncRead + AsyncWrite + Send + Unpin> Stream for S {}

struct Connection<'a> {
    broker: &'a Broker,
    stream: BufReader<Box<dyn Stream>>,
    from: IpAddr,
    permit: &'a Permit<'a>,
    caller: Option<Arc<Caller>>,
    /// The version of the SASL handshake, while the client's credentials are due.
    handshake: Option<i16>,
    fetcher: Fetcher,
}

impl Broker {
    /// Answers a client's requests until it disconnects or has to be disconnected.
    pub async fn serve(
        &self,
        stream: impl AsyncRead + AsyncWrite + Send + Unpin + 'static,
        from: IpAddr,
    ) {
        self.serve_boxed(Box::new(stream), from).await;
    }

    /// Not generic, so that the handlers are compiled in this crate, at its optimization level.
    fn serve_boxed(
        &self,
        stream: Box<dyn Stream>,
        from: IpAddr,
    ) -> futures_util::future::BoxFuture<'_, ()> {
        let stream = BufReader::new(stream);
        let fetcher = Fetcher::new(&self.reads);
        Box::pin(async move {
            let permit = &self.admission.admit();
            let mut connection = Connection {
                broker: self,
                stream,
                from,
                permit,
                caller: None,
                handshake: None,
                fetcher,
            };
            self.statistics.connections.fetch_add(1, Relaxed);
            let reason = tokio::select! {
                biased;
                Err(reason) = connection.run() => reason,
                reason = permit.evicted(&self.clock) => reason,
            };
            match reason {
                Disconnect::Io(error) => {
                    tracing::debug!("Kafka client {from} has disconnected: {error}")
                }
                reason => {
                    self.statistics.disconnects.fetch_add(1, Relaxed);
                    tracing::warn!("closed the connection of Kafka client {from}: {reason}");
                }
            }
            self.statistics.connections.fetch_sub(1, Relaxed);
        })
    }
}

impl Connection<'_> {
    async fn run(&mut self) -> Result<std::convert::Infallible, Disconnect> {
        let broker = self.broker;
        let deadline = broker.clock.now() + AUTHENTICATION_TIMEOUT;
        loop {
            let wait = match self.caller {
                Some(_) => Fetcher::IDLE,
                None => deadline.since(broker.clock.now()),
            };
            if wait.is_zero() || broker.clock.timeout(wait, self.stream.fill_buf()).await.is_none()
            {
                self.caller().await?;
                self.fetcher.close_idle(broker.clock.now());
                continue;
            }
            let frame = broker.clock.timeout(FRAME_TIMEOUT, self.read_frame()).await;
            self.answer(frame.ok_or(Malformed::Invalid("its end did not arrive in time"))??)
                .await?;
        }
    }

    async fn read_frame(&mut self) -> Result<Vec<u8>, Disconnect> {
        let bytes = self.stream.read_u32().await?;
        if bytes > REQUEST_BYTES {
            return Err(Malformed::TooLong { bytes, limit: REQUEST_BYTES }.into());
        }
        if bytes > UNAUTHENTICATED_BYTES {
            self.caller().await?;
        }
        let mut frame = Vec::with_capacity(bytes.min(UNAUTHENTICATED_BYTES) as usize);
        if (&mut self.stream).take(bytes.into()).read_to_end(&mut frame).await? < bytes as usize {
            return Err(Disconnect::Io(io::ErrorKind::UnexpectedEof.into()));
        }
        Ok(frame)
    }

    /// Returns the client's identity. A client that has skipped SASL gets the role of clients without a token.
    async fn caller(&mut self) -> Result<Arc<Caller>, Disconnect> {
        match &self.caller {
            Some(caller) if caller.client.is_spent() => Err(Disconnect::Revoked),
            Some(caller) => Ok(caller.clone()),
            None => self.log_in(None).await,
        }
    }

    async fn log_in(&mut self, token: Option<Secret>) -> Result<Arc<Caller>, Disconnect> {
        let caller = self.broker.caller(token).await?;
        self.permit.assign(caller.tenant)?;
        Ok(self.caller.insert(caller).clone())
    }

    /// Checks a message of SASL PLAIN, whose password is the token.
    async fn authenticate(&mut self, message: &[u8]) -> Result<(), Disconnect> {
        let password = str::from_utf8(message).ok().and_then(|text| text.splitn(3, '\0').nth(2));
        let token = password.ok_or(Malformed::Invalid("it is no message of SASL PLAIN"))?;
        if self.caller.is_some() {
            return Err(
                Malformed::Invalid("its credentials came too late, or were too long").into()
            );
        }
        self.log_in(Some(Secret::from(token.trim()))).await.map(drop)
    }

    async fn answer(&mut self, frame: Vec<u8>) -> Result<(), Disconnect> {
        let handshake = self.handshake.take();
        // After version 0 of the handshake, the credentials and their answer have no header.
        if handshake == Some(0) {
            self.authenticate(&frame).await?;
            return Ok(self.send(&[Bytes::from_static(&[0; 4])]).await?);
        }
        let (header, request) = decode(&frame)?;
        drop(frame);
        let mut w = Writer::answering(&header);
        let mut outcome = Ok(());
        match request {
            Request::Versions { is_supported } => {
                w.error((!is_supported).then_some(ErrorCode::UnsupportedVersion));
                w.array(APIS, |w, (api, versions)| {
                    w.i16(*api as i16).i16(*versions.start()).i16(*versions.end())
                });
                w.throttle(1);
            }
            Request::SaslHandshake { mechanism } => {
                let error = match self.caller {
                    Some(_) => Some(ErrorCode::IllegalSaslState),
                    None => (mechanism != "PLAIN").then_some(ErrorCode::UnsupportedSaslMechanism),
                };
                self.handshake = error.is_none().then_some(header.version);
                w.error(error).array(["PLAIN"], Writer::string);
            }
            Request::SaslAuthenticate(message) => {
                handshake.ok_or(Malformed::Invalid("credentials must follow a SASL handshake"))?;
                outcome = self.authenticate(message.expose()).await;
                // Clients give up after a failed authentication, but reconnect after a closed connection.
                if let Err(Disconnect::Unreachable(_) | Disconnect::TooManyConnections) = outcome {
                    return outcome;
                }
                let reason = outcome.as_ref().err().map(ToString::to_string);
                w.error(reason.is_some().then_some(ErrorCode::SaslAuthenticationFailed));
                w.nullable_string(reason.as_deref()).bytes(&[]).since(1, |w| w.i64(0));
            }
            Request::Authenticated(call) => {
                let caller = self.caller().await?;
                let waits = matches!(header.api, Api::Fetch | Api::JoinGroup | Api::SyncGroup);
                tokio::select! {
                    biased;
                    done = api::answer(self.broker, &caller, self.from, &mut self.fetcher, call, &mut w) => done?,
                    // A client that is gone must not keep its connection for the length of a long poll.
                    Ok([]) | Err(_) = self.stream.fill_buf(), if waits => {
                        return Err(Disconnect::Io(io::ErrorKind::UnexpectedEof.into()));
                    }
                }
            }
        }
        let budget = &self.broker.reads.budget;
        let caller = self.caller.clone();
        let _unsent =
            caller.as_ref().map(|caller| budget.hold(caller, w.own_bytes())).transpose()?;
        self.send(&w.finish()).await?;
        outcome
    }

    async fn send(&mut self, chunks: &[Bytes]) -> io::Result<()> {
        let mut slices: Vec<_> = chunks.iter().map(|chunk| IoSlice::new(chunk)).collect();
        let mut rest = &mut slices[..];
        while !rest.is_empty() {
            let written = self.stream.write_vectored(rest).await?;
            if written == 0 {
                return Err(io::ErrorKind::WriteZero.into());
            }
            self.broker.statistics.sent_bytes.fetch_add(written as u64, Relaxed);
            IoSlice::advance_slices(&mut rest, written);
        }
        self.broker.statistics.requests.fetch_add(1, Relaxed);
        self.stream.flush().await
    }
}
