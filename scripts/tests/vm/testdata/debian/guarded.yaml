apiVersion: v1
kind: Service
metadata: {name: closed}
spec:
  type: LoadBalancer
  loadBalancerClass: example.com/outside
  ipFamilyPolicy: RequireDualStack
  externalTrafficPolicy: Local
  healthCheckNodePort: 30900
  loadBalancerSourceRanges: [198.51.100.0/24, "2001:db8:7::/48"]
  selector: {app: near}
  ports: [{port: 80, targetPort: 8080, nodePort: 30800}]
---
apiVersion: v1
kind: Service
metadata: {name: open}
spec:
  type: LoadBalancer
  loadBalancerClass: example.com/outside
  ipFamilyPolicy: RequireDualStack
  loadBalancerSourceRanges: [203.0.113.9/32, "2001:db8::9/128"]
  selector: {app: near}
  ports: [{port: 80, targetPort: 8080, nodePort: 30801}]
---
apiVersion: v1
kind: Service
metadata: {name: stream}
spec: {type: NodePort, selector: {app: far}, ports: [{port: 7000, nodePort: 30700}]}
---
apiVersion: v1
kind: Secret
metadata: {name: s}
stringData: {password: hunter2}
