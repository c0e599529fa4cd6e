//! The transport of all unary calls. `build.rs` makes the generated clients and servers use it.
//!
//! tonic's own is generic over the two messages, and so would be compiled for each of hundreds of methods.
//! Here a method has only the code that encodes and decodes its messages.

use std::pin::Pin;

use http::uri::PathAndQuery;
use prost::{
    Message,
    bytes::{Buf as _, BufMut as _},
};
use tonic::{
    Request, Response, Status,
    body::Body,
    client::{self, GrpcService},
    codec::{Codec, DecodeBuf, Decoder, EncodeBuf, Encoder},
    codegen::{self, BoxFuture, Bytes, StdError, http},
    server::{self, UnaryService},
};

pub(crate) async fn call<T, Out: Message, In: Message + Default>(
    client: &mut client::Grpc<T>,
    request: Request<Out>,
    path: PathAndQuery,
    _: impl Codec<Encode = Out, Decode = In>,
) -> Result<Response<In>, Status>
where
    T: GrpcService<Body>,
    T::ResponseBody: codegen::Body<Error: Into<StdError>> + Send + 'static,
{
    let response = client.unary(request.map(encode), path, Encoded).await?;
    let (metadata, message, extensions) = response.into_parts();
    Ok(Response::from_parts(metadata, decode(message)?, extensions))
}

/// `limits` are the sizes of a received and of a sent message.
pub(crate) fn serve<In, S, B>(
    mut method: S,
    request: http::Request<B>,
    limits: [Option<usize>; 2],
) -> Responding
where
    In: Message + Default,
    S: UnaryService<In, Response: Message, Future: Send + 'static> + Send + 'static,
    B: codegen::Body<Error: Into<StdError> + Send> + Send + 'static,
{
    let method = Method(Box::new(move |request| {
        let (metadata, extensions, message) = request.into_parts();
        let response = method.call(Request::from_parts(metadata, extensions, decode(message)?));
        Ok(Box::pin(async { Ok(response.await?.map(encode)) }))
    }));
    method.serve(request, limits)
}

type Responding = Pin<Box<dyn Future<Output = http::Response<Body>> + Send>>;
type Reply = BoxFuture<Response<Bytes>, Status>;

struct Method(Box<dyn FnMut(Request<Bytes>) -> Result<Reply, Status> + Send>);

impl Method {
    fn serve<B>(self, request: http::Request<B>, [received, sent]: [Option<usize>; 2]) -> Responding
    where
        B: codegen::Body<Error: Into<StdError> + Send> + Send + 'static,
    {
        let mut server = server::Grpc::new(Encoded).apply_max_message_size_config(received, sent);
        Box::pin(async move { server.unary(self, request).await })
    }
}

impl UnaryService<Bytes> for Method {
    type Response = Bytes;
    type Future = Reply;

    fn call(&mut self, request: Request<Bytes>) -> Reply {
        self.0(request).unwrap_or_else(|status| Box::pin(std::future::ready(Err(status))))
    }
}

fn encode(message: impl Message) -> Bytes {
    message.encode_to_vec().into()
}

fn decode<M: Message + Default>(bytes: Bytes) -> Result<M, Status> {
    // gRPC specifies this code for a message that cannot be parsed.
    M::decode(bytes).map_err(|error| Status::internal(error.to_string()))
}

/// The codec of messages that are already encoded.
struct Encoded;

impl Codec for Encoded {
    type Encode = Bytes;
    type Decode = Bytes;
    type Encoder = Self;
    type Decoder = Self;

    fn encoder(&mut self) -> Self {
        Self
    }

    fn decoder(&mut self) -> Self {
        Self
    }
}

impl Encoder for Encoded {
    type Item = Bytes;
    type Error = Status;

    fn encode(&mut self, message: Bytes, buffer: &mut EncodeBuf<'_>) -> Result<(), Status> {
        buffer.put_slice(&message);
        Ok(())
    }
}

impl Decoder for Encoded {
    type Item = Bytes;
    type Error = Status;

    fn decode(&mut self, buffer: &mut DecodeBuf<'_>) -> Result<Option<Bytes>, Status> {
        Ok(Some(buffer.copy_to_bytes(buffer.remaining())))
    }
}
