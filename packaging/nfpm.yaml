# The deb and the rpm, made by nfpm of what "make dist" has built in dist/.
name: qdrouter
version: ${PACKAGE_VERSION}
version_schema: none
arch: ${PACKAGE_ARCH}
release: "1"
section: net
priority: optional
maintainer: The qdrouter authors <qdrouter@qdrouter.invalid>
description: |-
  Router for AMQP 1.0 messages
  Routes messages between clients, routers and brokers, and has embedded
  durable queues and topics. It replaces Apache Qpid Dispatch Router 1.19,
  with the same configuration and tools.
license: Apache-2.0
changelog: dist/changelog.yaml
umask: 0o022

overrides:
  deb:
    depends: [passwd]
    recommends: [systemd]
    provides: [qdrouterd, qdstat, qdmanage]
    conflicts: [qdrouterd, qdstat, qdmanage]
    replaces: [qdrouterd, qdstat, qdmanage]
    scripts:
      postinstall: packaging/deb/postinst
      preremove: packaging/deb/prerm
      postremove: packaging/deb/postrm
  rpm:
    depends: [/usr/sbin/useradd]
    provides: [qpid-dispatch-router, qpid-dispatch-tools]
    replaces: [qpid-dispatch-router, qpid-dispatch-tools, qpid-dispatch-console]
    scripts:
      postinstall: packaging/rpm/post
      preremove: packaging/rpm/preun
    rpm:
      scripts:
        posttrans: packaging/rpm/posttrans

contents:
  - {src: dist/bin/qdrouterd, dst: /usr/sbin/qdrouterd, file_info: {mode: 0o755}}
  - {src: dist/bin/qdstat, dst: /usr/bin/qdstat, file_info: {mode: 0o755}}
  - {src: dist/bin/qdmanage, dst: /usr/bin/qdmanage, file_info: {mode: 0o755}}
  - {src: dist/bin/qdusers, dst: /usr/bin/qdusers, file_info: {mode: 0o755}}
  - {src: dist/bin/qdcluster, dst: /usr/bin/qdcluster, file_info: {mode: 0o755}}
  - {src: dist/bin/qdreplicate, dst: /usr/bin/qdreplicate, file_info: {mode: 0o755}}
  - {src: packaging/qdrouterd.service, dst: /usr/lib/systemd/system/qdrouterd.service, file_info: {mode: 0o644}}
  - {src: packaging/qdrouterd.conf, dst: /usr/share/qdrouter/qdrouterd.conf, file_info: {mode: 0o644}}
  - {src: dist/man/man5/, dst: /usr/share/man/man5, file_info: {mode: 0o644}}
  - {src: dist/man/man8/, dst: /usr/share/man/man8, file_info: {mode: 0o644}}
  - {src: dist/completion/bash/, dst: /usr/share/bash-completion/completions, file_info: {mode: 0o644}}
  - {src: dist/completion/fish/, dst: /usr/share/fish/vendor_completions.d, file_info: {mode: 0o644}}
  - {src: dist/completion/zsh/, dst: /usr/share/zsh/vendor-completions, packager: deb, file_info: {mode: 0o644}}
  - {src: dist/completion/zsh/, dst: /usr/share/zsh/site-functions, packager: rpm, file_info: {mode: 0o644}}
  - {src: packaging/deb/copyright, dst: /usr/share/doc/qdrouter/copyright, packager: deb, file_info: {mode: 0o644}}
  - {src: packaging/deb/lintian-overrides, dst: /usr/share/lintian/overrides/qdrouter, packager: deb, file_info: {mode: 0o644}}
  - {src: LICENSE, dst: /usr/share/licenses/qdrouter/LICENSE, packager: rpm, type: license, file_info: {mode: 0o644}}
  - {src: dist/doc, dst: /usr/share/doc/qdrouter, type: tree}
  - {src: dist/third-party.gz, dst: /usr/share/doc/qdrouter/third-party.gz, file_info: {mode: 0o644}}
