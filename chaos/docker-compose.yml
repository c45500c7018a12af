# Three Orthancs with the plugin behind a load balancer, and all that they need:
# an identity provider, a protected archive, Prometheus. One profile at a time:
#
#   make build                                            the plugin and the binary
#   cd chaos && docker compose up --build                 gossip, the default of .env
#   COMPOSE_PROFILES=redis docker compose up --build      or memory
#
# Every secret is made at the first `up`, into the
# volume "secrets"; the passwords that stand in config/ are values for a demo.
#
# Only one service builds each image, because concurrent builds of one tag can fail.
# The other services with that image depend on it. No registry has these images.

x-orthanc: &orthanc
  image: orthanc-oauth/orthanc:${ORTHANC_TAG:-dev}
  pull_policy: never
  command: ["--verbose", "/etc/orthanc-oauth/orthanc.json"]
  restart: "no"
  healthcheck: {interval: "${HEALTH_INTERVAL:-5s}"}
  depends_on:
    setup: {condition: service_completed_successfully}
    idp: {condition: service_healthy}

x-debian: &debian
  pull_policy: never
  restart: "no"
  depends_on:
    setup: {condition: service_completed_successfully}

x-redis: &redis
  <<: *debian
  image: orthanc-oauth/redis:debian
  profiles: [redis]
  depends_on:
    redis-primary: {condition: service_started}
  volumes: ["secrets:/run/oauth:ro"]
  command:
    - sh
    - -c
    - |
      set -e
      if [ ! -e /tmp/redis.conf ]; then
        {
          echo 'dir /tmp'
          echo 'save ""'
          echo "requirepass $$(cat /run/oauth/redis.password)"
          echo "masterauth $$(cat /run/oauth/redis.password)"
          echo "replica-announce-ip $$NAME"
          echo "$$REPLICAOF"
        } > /tmp/redis.new
        mv /tmp/redis.new /tmp/redis.conf # whole, or not at all
      fi
      exec redis-server /tmp/redis.conf
  healthcheck: {test: ["CMD-SHELL", "REDISCLI_AUTH=$$(cat /run/oauth/redis.password) redis-cli ping | grep -q PONG"], interval: "${HEALTH_INTERVAL:-5s}", timeout: 3s, retries: 5}

x-sentinel: &sentinel
  <<: *redis
  # A Sentinel keeps in its configuration what it has learned, so each has one of
  # its own, which is written once.
  command:
    - sh
    - -c
    - |
      set -e
      if [ ! -e /tmp/sentinel.conf ]; then
        {
          echo 'port 26379'
          echo 'dir /tmp'
          echo 'sentinel resolve-hostnames yes'
          echo 'sentinel announce-hostnames yes'
          echo 'sentinel monitor tokens redis-primary 6379 2'
          echo "sentinel auth-pass tokens $$(cat /run/oauth/redis.password)"
          echo 'sentinel down-after-milliseconds tokens 3000'
          echo 'sentinel failover-timeout tokens 10000'
          echo 'sentinel parallel-syncs tokens 1'
        } > /tmp/sentinel.new
        mv /tmp/sentinel.new /tmp/sentinel.conf # whole, or not at all
      fi
      exec redis-server /tmp/sentinel.conf --sentinel
  healthcheck: {test: ["CMD", "redis-cli", "-p", "26379", "ping"], interval: "${HEALTH_INTERVAL:-5s}", timeout: 3s, retries: 5}

services:
  # Ends at once: makes the secrets. It also builds the image of all Orthancs.
  setup:
    pull_policy: never
    image: orthanc-oauth/orthanc:${ORTHANC_TAG:-dev}
    build: {context: .., dockerfile: chaos/images/orthanc/Dockerfile, args: {VERSION: "${ORTHANC_TAG:-dev}", BUILD: "${ORTHANC_BUILD:-build}"}}
    user: "0"
    network_mode: none
    entrypoint: ["sh", "/setup.sh"]
    healthcheck: {disable: true}
    volumes: ["./config/setup.sh:/setup.sh:ro", "secrets:/run/oauth"]

  idp:
    <<: *debian
    image: orthanc-oauth/idp:dev
    build: {context: .., dockerfile: chaos/images/idp/Dockerfile}
    command:
      - -listen=0.0.0.0:8443
      - -gate=0.0.0.0:8080
      - -open=0.0.0.0:8081
      - -control=0.0.0.0:9001
      - -upstream=http://gate:demo-value-only@remote:8042
      - -tls
      - -hosts=idp
      - -ca-file=/run/oauth/ca.pem
      - -ca-key-file=/run/oauth/ca.key
      - -client-file=radiology:/run/oauth/client.secret
      - -lifetime=${TOKEN_LIFETIME:-5m}
    volumes: ["secrets:/run/oauth"]
    networks: {fleet: {aliases: [idp]}}

  remote:
    <<: *debian
    image: orthanc-oauth/orthanc:${ORTHANC_TAG:-dev}
    healthcheck: {test: ["CMD", "curl", "-fsS", "-o", "/dev/null", "-u", "gate:demo-value-only", "http://127.0.0.1:8042/system"], interval: "${HEALTH_INTERVAL:-5s}", timeout: 3s, retries: 6}
    volumes: ["./config/remote.json:/etc/orthanc-oauth/orthanc.json:ro", "remote:/var/lib/orthanc/db"]
    networks: {fleet: {aliases: [remote]}}

  balancer:
    pull_policy: never
    image: orthanc-oauth/nginx:debian
    build: {context: .., dockerfile: chaos/images/debian/Dockerfile, args: {PACKAGE: nginx-light curl}}
    command: ["nginx", "-c", "/etc/orthanc-oauth/nginx.conf", "-g", "daemon off;"]
    healthcheck: {test: ["CMD", "curl", "-fsS", "http://127.0.0.1:8080/healthz"], interval: "${HEALTH_INTERVAL:-5s}", timeout: 3s, retries: 5}
    volumes: ["./config/nginx.conf:/etc/orthanc-oauth/nginx.conf:ro"]
    ports: ["127.0.0.1:${PORT:-8080}:8080"]
    networks: {fleet: {aliases: [balancer]}}

  prometheus:
    pull_policy: never
    image: orthanc-oauth/prometheus:debian
    build: {context: .., dockerfile: chaos/images/debian/Dockerfile, args: {PACKAGE: prometheus curl}}
    command: ["prometheus", "--config.file=/etc/orthanc-oauth/prometheus.yml", "--storage.tsdb.path=/tmp/prometheus"]
    healthcheck: {test: ["CMD", "curl", "-fsS", "http://127.0.0.1:9090/-/healthy"], interval: "${HEALTH_INTERVAL:-5s}", timeout: 3s, retries: 5}
    volumes: ["./config/prometheus.yml:/etc/orthanc-oauth/prometheus.yml:ro"]
    ports: ["127.0.0.1:${PROMETHEUS_PORT:-9090}:9090"]
    networks: {fleet: {aliases: [prometheus]}}

  gossip-1:
    <<: *orthanc
    hostname: orthanc-1
    profiles: [gossip]
    volumes: ["./config/gossip:/etc/orthanc-oauth:ro", "secrets:/run/oauth:ro", "orthanc-1:/var/lib/orthanc/db"]
    networks: {fleet: {aliases: [orthanc, orthanc-1]}}
  gossip-2:
    <<: *orthanc
    hostname: orthanc-2
    profiles: [gossip]
    volumes: ["./config/gossip:/etc/orthanc-oauth:ro", "secrets:/run/oauth:ro", "orthanc-2:/var/lib/orthanc/db"]
    networks: {fleet: {aliases: [orthanc, orthanc-2]}}
  gossip-3:
    <<: *orthanc
    hostname: orthanc-3
    profiles: [gossip]
    volumes: ["./config/gossip:/etc/orthanc-oauth:ro", "secrets:/run/oauth:ro", "orthanc-3:/var/lib/orthanc/db"]
    networks: {fleet: {aliases: [orthanc, orthanc-3]}}

  redis-1:
    <<: *orthanc
    hostname: orthanc-1
    profiles: [redis]
    volumes: ["./config/redis:/etc/orthanc-oauth:ro", "secrets:/run/oauth:ro", "orthanc-1:/var/lib/orthanc/db"]
    networks: {fleet: {aliases: [orthanc, orthanc-1]}}
  redis-2:
    <<: *orthanc
    hostname: orthanc-2
    profiles: [redis]
    volumes: ["./config/redis:/etc/orthanc-oauth:ro", "secrets:/run/oauth:ro", "orthanc-2:/var/lib/orthanc/db"]
    networks: {fleet: {aliases: [orthanc, orthanc-2]}}
  redis-3:
    <<: *orthanc
    hostname: orthanc-3
    profiles: [redis]
    volumes: ["./config/redis:/etc/orthanc-oauth:ro", "secrets:/run/oauth:ro", "orthanc-3:/var/lib/orthanc/db"]
    networks: {fleet: {aliases: [orthanc, orthanc-3]}}

  memory-1:
    <<: *orthanc
    hostname: orthanc-1
    profiles: [memory]
    volumes: ["./config/memory:/etc/orthanc-oauth:ro", "secrets:/run/oauth:ro", "orthanc-1:/var/lib/orthanc/db"]
    networks: {fleet: {aliases: [orthanc, orthanc-1]}}
  memory-2:
    <<: *orthanc
    hostname: orthanc-2
    profiles: [memory]
    volumes: ["./config/memory:/etc/orthanc-oauth:ro", "secrets:/run/oauth:ro", "orthanc-2:/var/lib/orthanc/db"]
    networks: {fleet: {aliases: [orthanc, orthanc-2]}}
  memory-3:
    <<: *orthanc
    hostname: orthanc-3
    profiles: [memory]
    volumes: ["./config/memory:/etc/orthanc-oauth:ro", "secrets:/run/oauth:ro", "orthanc-3:/var/lib/orthanc/db"]
    networks: {fleet: {aliases: [orthanc, orthanc-3]}}

  # The tokens' Redis: a primary, a replica, three Sentinels. Those write into its
  # configuration who is which after a failover; so that is written only once, or
  # a restart would bring the old roles back.
  redis-primary:
    <<: *redis
    build: {context: .., dockerfile: chaos/images/debian/Dockerfile, args: {PACKAGE: redis-server}}
    depends_on:
      setup: {condition: service_completed_successfully}
    environment: {NAME: redis-primary}
    networks: {fleet: {aliases: [redis-primary]}}
  redis-replica:
    <<: *redis
    environment: {NAME: redis-replica, REPLICAOF: replicaof redis-primary 6379}
    networks: {fleet: {aliases: [redis-replica]}}
  sentinel-1: {<<: *sentinel, networks: {fleet: {aliases: [sentinel-1]}}}
  sentinel-2: {<<: *sentinel, networks: {fleet: {aliases: [sentinel-2]}}}
  sentinel-3: {<<: *sentinel, networks: {fleet: {aliases: [sentinel-3]}}}

  # A node of the fleet for clients that are no Orthanc.
  sidecar: &sidecar
    pull_policy: never
    image: orthanc-oauth/sidecar:dev
    build: {context: .., dockerfile: chaos/images/sidecar/Dockerfile}
    restart: "no"
    profiles: [sidecar]
    depends_on:
      setup: {condition: service_completed_successfully}
      idp: {condition: service_healthy}
    volumes: ["./config/sidecar.json:/etc/orthanc-oauth/sidecar.json:ro", "secrets:/run/oauth:ro"]
    networks: {fleet: {aliases: [sidecar]}}

  # Somebody else's container on the same network: another key, the same names.
  stranger:
    <<: *sidecar
    image: orthanc-oauth/stranger:dev
    profiles: [stranger]
    environment: {GOSSIP_KEY: stranger.key}
    networks: {fleet: {aliases: [stranger]}}

networks:
  fleet: {}

volumes:
  secrets: {}
  remote: {}
  orthanc-1: {}
  orthanc-2: {}
  orthanc-3: {}
