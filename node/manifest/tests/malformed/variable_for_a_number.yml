services:
  web:
    command: bin/web
    scale:
      count: 2
      memory: ${MEMORY}
