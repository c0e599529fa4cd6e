FROM golang:1 AS build
WORKDIR /app
{{node}}
{{install}}
COPY . .
{{assets}}
{{generate}}
# Some apps do not start without this file.
RUN touch .env
RUN mkdir -p bin /etc/ssl && CGO_ENABLED={{cgo}} go build -buildvcs=false -tags timetzdata -o bin/ ./...
FROM {{base}}
COPY --from=build /etc/ssl /etc/ssl
COPY --from=build /app /app
WORKDIR /app
ENV PATH=/app/bin:$PATH
{{sqlite}}
