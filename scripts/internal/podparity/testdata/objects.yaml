# The objects that all cases share.
- {kind: ServiceAccount, metadata: {name: robot}}
- {kind: ServiceAccount, metadata: {name: tokenless}, automountServiceAccountToken: false}
- kind: ConfigMap
  metadata: {name: config}
  data: {key: value, app.conf: "a=1\n$(PLAIN)\n", .hidden: "", 1st-key: x, PLAIN: from the ConfigMap}
  binaryData: {binary: AAEC}
- {kind: Secret, metadata: {name: secret}, stringData: {key: secret value, password: "pa$$word\n"}}
- kind: Service
  metadata: {name: db}
  spec: {clusterIP: 10.96.1.1, ports: [{name: sql-port, port: 5432}, {name: stats, port: 53, protocol: UDP}]}
- {kind: Service, metadata: {name: self}, spec: {clusterIP: 10.96.1.2, selector: {app: self}, ports: [{port: 80, targetPort: http}]}}
- {kind: Service, metadata: {name: outside}, spec: {type: ExternalName, externalName: www.lab.test}}
- {kind: Service, metadata: {name: empty}, spec: {clusterIP: None, selector: {app: none}}}
- {kind: Service, metadata: {name: peers}, spec: {clusterIP: None, ipFamilyPolicy: SingleStack, ports: [{name: gossip, port: 7946}]}}
- kind: EndpointSlice
  metadata: {name: peers, labels: {kubernetes.io/service-name: peers}}
  addressType: IPv4
  ports: [{name: gossip, port: 7946}]
  endpoints:
  - {addresses: [192.0.2.21], hostname: a, conditions: {ready: true}}
  - {addresses: [192.0.2.22], conditions: {ready: true}}
  - {addresses: [192.0.2.23], hostname: c, conditions: {ready: false}}
- kind: EndpointSlice
  metadata: {name: db, labels: {kubernetes.io/service-name: db}}
  addressType: IPv4
  ports: [{name: sql-port, port: 5432}]
  endpoints:
  - {addresses: [192.0.2.31], hostname: db-0, conditions: {ready: true}}
  - {addresses: [192.0.2.32], conditions: {ready: true}}
  - {addresses: [192.0.2.33], hostname: db-2, conditions: {ready: false, serving: false}}
