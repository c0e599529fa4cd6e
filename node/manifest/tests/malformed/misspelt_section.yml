services:
  web:
    command: bin/web
timer:
  nightly:
    command: bin/clean
