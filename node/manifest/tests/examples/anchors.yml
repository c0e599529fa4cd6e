services:
  web: &web
    command: ./serve
    port: https:443
    health: /health?deep=1
    environment: &common
      - DATABASE_URL
      - WORKERS=2
  admin:
    <<: *web
    internalRouter: true
    port: {port: 8443, scheme: https}
    environment: *common
