# Inhibit rules for Alertmanager. Add them to inhibit_rules in alertmanager.yml. A long outage raises
# several alerts for each instance and server, and these rules leave the one that is closest to the cause.
inhibit_rules:
  - source_matchers: ['alertname="OrthancOAuthNoToken"']
    target_matchers: ['alertname=~"OrthancOAuth(ArchiveRefuses|NotForwarding|StudiesWaiting|Errors)"']
    equal: [job, instance, server]

  - source_matchers: ['alertname="OrthancOAuthArchiveRefuses"']
    target_matchers: ['alertname=~"OrthancOAuth(NotForwarding|StudiesWaiting|Errors)"']
    equal: [job, instance, server]

  - source_matchers: ['alertname=~"OrthancOAuth(NotForwarding|CannotSend)"']
    target_matchers: ['alertname="OrthancOAuthStudiesWaiting"']
    equal: [job, instance, server]
