api:
  urls: ["http://10.0.0.1:7480"]
