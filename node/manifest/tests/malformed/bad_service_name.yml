services:
  Web_Front:
    command: bin/web
