FROM rust:1-bookworm AS build
WORKDIR /app
{{install}}
COPY . .
RUN cargo build --release && mkdir /programs && find target/release -maxdepth 1 -type f -executable -exec cp {} /programs \;
FROM buildpack-deps:bookworm{{variant}}
WORKDIR /app
COPY . .
# Some apps do not start without this file.
RUN touch .env
COPY --from=build /programs target/release
{{sqlite}}
