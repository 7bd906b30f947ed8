tls:
  mode: off
