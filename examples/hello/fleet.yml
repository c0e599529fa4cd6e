services:
  web:
    build: .
    port: 8080
