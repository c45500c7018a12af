version: "2"
run:
  build-tags: [chaos]
linters:
  default: none
  enable:
    - bodyclose
    - depguard
    - errcheck
    - errorlint
    - godot
    - govet
    - ineffassign
    - modernize
    - noctx
    - nolintlint
    - revive
    - sloglint
    - staticcheck
    - unparam
    - unused
    - usetesting
  exclusions:
    rules:
      # A test that needs a call to succeed says so by what it asserts next.
      - path: _test\.go
        linters: [bodyclose, errcheck, unparam]
  settings:
    errcheck:
      exclude-functions:
        - (net/http.ResponseWriter).Write
        - (io.Closer).Close
        - (io.ReadCloser).Close
        - (net.Listener).Close
        - (*net/http.Server).Close
        - fmt.Fprint
        - fmt.Fprintf
        - fmt.Fprintln
    nolintlint:
      require-explanation: true
      require-specific: true
    revive:
      rules:
        - name: exported
        - name: package-comments
        - name: error-strings
        - name: errorf
        - name: receiver-naming
        - name: var-naming
          arguments:
            - [ID] # IdP is the field's spelling
            - []
            - - skip-package-name-checks: true
        - name: context-as-argument
        - name: unreachable-code
    sloglint:
      static-msg: true
      msg-style: lowercased
      key-naming-case: snake
    # The import rules of docs/architecture.md. depguard sees only direct imports, so a package that
    # another one may import has rules at least as strict: then they hold for indirect imports too.
    # Every rule that matches a file applies. Between allow and deny the longer prefix wins, and a
    # final $ makes an entry exact. depguard cannot see import "C"; internal/lab/arrows checks that.
    depguard:
      rules:
        leaves-import-only-the-standard-library:
          files:
            - "${base-path}/internal/garbage/*.go"
            - "${base-path}/internal/keypair/*.go"
            - "${base-path}/internal/life/*.go"
            - "${base-path}/internal/neterr/*.go"
            - "${base-path}/internal/netname/*.go"
            - "${base-path}/internal/requestid/*.go"
            - "${base-path}/internal/secret/*.go"
            - "${base-path}/internal/shown/*.go"
            - "${base-path}/internal/tally/*.go"
            - "!$test"
          list-mode: strict
          allow: [$gostd]
        only-leaves-from-internal:
          files:
            - "${base-path}/backend/**"
            - "${base-path}/cluster/**"
            - "${base-path}/tokens/**"
            - "${base-path}/internal/deadpath/**"
            - "${base-path}/internal/httpauth/**"
            - "${base-path}/internal/httpserver/**"
            - "${base-path}/internal/regular/**"
            - "!$test"
          list-mode: lax
          allow:
            - orthanc-oauth/internal/garbage$
            - orthanc-oauth/internal/keypair$
            - orthanc-oauth/internal/life$
            - orthanc-oauth/internal/neterr$
            - orthanc-oauth/internal/netname$
            - orthanc-oauth/internal/requestid$
            - orthanc-oauth/internal/secret$
            - orthanc-oauth/internal/shown$
            - orthanc-oauth/internal/tally$
          deny:
            - {pkg: orthanc-oauth/internal/, desc: "this package may import only the leaves of internal"}
        below-backends:
          files:
            - "${base-path}/cluster/**"
            - "${base-path}/tokens/provider/**"
            - "${base-path}/internal/deadpath/**"
            - "${base-path}/internal/httpauth/**"
            - "${base-path}/internal/httpserver/**"
            - "${base-path}/internal/regular/**"
            - "!$test"
          list-mode: lax
          deny:
            - {pkg: orthanc-oauth/backend, desc: "this package is below the backends"}
        cluster-users:
          files:
            - "$all"
            - "!${base-path}/backend/gossip/**"
            - "!${base-path}/cluster/**"
            - "!${base-path}/internal/node/**"
            - "!${base-path}/cmd/**"
            - "!${base-path}/plugin/**"
            - "!${base-path}/internal/lab/**"
            - "!${base-path}/chaos/**"
            - "!$test"
          list-mode: lax
          deny:
            - {pkg: orthanc-oauth/cluster, desc: "a program that does not use gossip must not link memberlist"}
            - {pkg: github.com/hashicorp/memberlist, desc: "a program that does not use gossip must not link memberlist"}
        redis-users:
          files:
            - "$all"
            - "!${base-path}/backend/redis/**"
            - "!${base-path}/internal/node/**"
            - "!${base-path}/cmd/**"
            - "!${base-path}/plugin/**"
            - "!${base-path}/internal/lab/**"
            - "!${base-path}/chaos/**"
            - "!$test"
          list-mode: lax
          deny:
            - {pkg: github.com/redis/go-redis, desc: "a program that does not use Redis must not link go-redis"}
        below-tokens:
          files:
            - "${base-path}/backend/**"
            - "${base-path}/cluster/**"
            - "${base-path}/internal/deadpath/**"
            - "${base-path}/internal/httpauth/**"
            - "${base-path}/internal/httpserver/**"
            - "${base-path}/internal/regular/**"
            - "!$test"
          list-mode: lax
          deny:
            - {pkg: orthanc-oauth/tokens, desc: "this package never sees a token"}
            - {pkg: golang.org/x/oauth2, desc: "this package never sees a token"}
        provider:
          files:
            - "${base-path}/tokens/provider/**"
            - "!$test"
          list-mode: lax
          allow:
            - orthanc-oauth/tokens/provider
          deny:
            - {pkg: orthanc-oauth/tokens, desc: "tokens imports tokens/provider, not the other way round"}
        assertion:
          files:
            - "${base-path}/tokens/provider/assertion/**"
            - "!$test"
          list-mode: lax
          deny:
            - {pkg: orthanc-oauth/tokens, desc: "internal/config imports this package, so it imports only leaves"}
        config:
          files:
            - "${base-path}/internal/config/**"
            - "${base-path}/internal/lab/idptest/**"
            - "!$test"
          list-mode: lax
          allow:
            - orthanc-oauth/internal/config
            - orthanc-oauth/internal/garbage$
            - orthanc-oauth/internal/keypair$
            - orthanc-oauth/internal/lab/idptest
            - orthanc-oauth/internal/life$
            - orthanc-oauth/internal/neterr$
            - orthanc-oauth/internal/netname$
            - orthanc-oauth/internal/regular$
            - orthanc-oauth/internal/requestid$
            - orthanc-oauth/internal/secret$
            - orthanc-oauth/internal/shown$
            - orthanc-oauth/internal/tally$
            - orthanc-oauth/tokens/provider/assertion$
          deny:
            - {pkg: orthanc-oauth/, desc: "the configuration and the test provider import only leaves and the packages that read keys"}
        gossip-backend-users:
          files:
            - "$all"
            - "!${base-path}/internal/node/**"
            - "!${base-path}/backend/gossip/**"
            - "!$test"
          list-mode: lax
          deny:
            - {pkg: orthanc-oauth/backend/gossip, desc: "only internal/node chooses a backend"}
        redis-backend-users:
          files:
            - "$all"
            - "!${base-path}/internal/node/**"
            - "!${base-path}/backend/redis/**"
            - "!$test"
          list-mode: lax
          deny:
            - {pkg: orthanc-oauth/backend/redis, desc: "only internal/node chooses a backend"}
        admin-users:
          files:
            - "${base-path}/internal/**"
            - "!${base-path}/internal/admin/**"
            - "!${base-path}/internal/node/**"
            - "!${base-path}/internal/lab/**"
            - "!$test"
          list-mode: lax
          deny:
            - {pkg: orthanc-oauth/internal/admin, desc: "the data path must not depend on the admin routes"}
        node-users:
          files:
            - "$all"
            - "!${base-path}/plugin/**"
            - "!${base-path}/cmd/**"
            - "!${base-path}/chaos/**"
            - "!${base-path}/internal/node/**"
            - "!${base-path}/internal/lab/fleet/**"
            - "!${base-path}/internal/lab/demo/**"
            - "!$test"
          list-mode: lax
          deny:
            - {pkg: orthanc-oauth/internal/node, desc: "only programs and their test support run a node"}
        programs:
          files:
            - "$all"
            - "!${base-path}/plugin/**"
            - "!${base-path}/cmd/**"
            - "!${base-path}/chaos/**"
            - "!$test"
          list-mode: lax
          deny:
            - {pkg: orthanc-oauth/chaos, desc: "libraries do not import programs"}
            - {pkg: orthanc-oauth/cmd, desc: "libraries do not import programs"}
            - {pkg: orthanc-oauth/plugin, desc: "libraries do not import programs"}
        product:
          files:
            - "$all"
            - "!${base-path}/internal/lab/**"
            - "!${base-path}/cmd/orthanc-oauth-lab/**"
            - "!${base-path}/chaos/**"
            - "!$test"
          list-mode: lax
          deny:
            - {pkg: orthanc-oauth/chaos, desc: "test support stays out of the product"}
            - {pkg: orthanc-oauth/cmd/orthanc-oauth-lab, desc: "test support stays out of the product"}
            - {pkg: orthanc-oauth/internal/lab, desc: "test support stays out of the product"}
        conformance-suite:
          files:
            - "$all"
            - "!${base-path}/backend/backendtest/**"
            - "!$test"
          list-mode: lax
          deny:
            - {pkg: orthanc-oauth/backend/backendtest, desc: "only tests import the conformance suite"}
        testing:
          files:
            - "$all"
            - "!${base-path}/chaos/**"
            - "!${base-path}/backend/backendtest/**"
            - "!${base-path}/internal/needs/**"
            - "!${base-path}/internal/lab/handbook/**"
            - "!${base-path}/internal/lab/promise/**"
            - "!${base-path}/internal/lab/redistest/**"
            - "!$test"
          list-mode: lax
          deny:
            - {pkg: orthanc-oauth/chaos, desc: "no program links the testing package"}
            - {pkg: orthanc-oauth/internal/lab/handbook, desc: "no program links the testing package"}
            - {pkg: orthanc-oauth/internal/lab/promise, desc: "no program links the testing package"}
            - {pkg: orthanc-oauth/internal/lab/redistest, desc: "no program links the testing package"}
            - {pkg: orthanc-oauth/internal/needs, desc: "no program links the testing package"}
            - {pkg: testing, desc: "no program links the testing package"}
        command-line:
          files:
            - "$all"
            - "!${base-path}/cmd/**"
            - "!$test"
          list-mode: lax
          deny:
            - {pkg: github.com/spf13/cobra, desc: "only cmd has a command line"}
            - {pkg: orthanc-oauth/cmd, desc: "only cmd has a command line"}
            - {pkg: os/signal, desc: "only cmd handles signals; in the plugin, Orthanc does"}
        everywhere:
          files:
            - "$all"
            - "!$test"
          list-mode: lax
          deny:
            - {pkg: github.com/prometheus/client_golang/prometheus/promauto, desc: "it registers metrics globally"}
            - {pkg: html/template, desc: "it makes the linker keep every method: the library grows by 8 MB"}
            - {pkg: text/template, desc: "it makes the linker keep every method: the library grows by 8 MB"}
formatters:
  enable: [gofumpt]
  settings:
    gofumpt:
      module-path: orthanc-oauth
