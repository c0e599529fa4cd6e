resources:
  main:
    type: postgres
