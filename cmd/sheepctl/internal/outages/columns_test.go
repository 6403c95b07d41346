//go:build linux

package outages

import (
	"fmt"
	"strings"
)

// column is what runs. The site and the CronJob are in the namespace shop.
type column struct {
	name string
	// members is the size of the database, or 0 if there is none.
	members    int
	namespace  string // of the database, or else shop
	replicated bool
	// probed says that the site's pods are not Ready while they fail. Otherwise they stay Ready, and respond with 500.
	probed bool
	// unnamed says that the site reads the database's address from a Secret, so that its template names no Service.
	unnamed bool
	// cron runs a CronJob in place of a site.
	cron bool
}

var columns = []column{
	{name: "local", members: 1, namespace: "shop"},
	{name: "replicated-elsewhere", members: 1, namespace: "store", replicated: true},
	{name: "members", members: 3, namespace: "shop"},
}

var moreColumns = []column{
	{name: "stateless", namespace: "shop"},
	{name: "local-elsewhere", members: 1, namespace: "store"},
	{name: "local-probed", members: 1, namespace: "shop", probed: true},
	{name: "local-unnamed", members: 1, namespace: "shop", unnamed: true},
	{name: "replicated", members: 1, namespace: "shop", replicated: true},
	{name: "cronjob", namespace: "shop", cron: true},
}

const (
	siteReplicas = 2
	claim        = "data-db-0"
	secret       = "credentials"
)

func hasSite(c column) bool        { return !c.cron }
func namesDatabase(c column) bool  { return c.members > 0 && !c.unnamed }
func hasLocalVolume(c column) bool { return c.members > 0 && !c.replicated }

// weakest is the prefix of the pods that the rows aim at. Those read the Secret.
func (c column) weakest() string {
	switch {
	case c.cron:
		return "report-"
	case c.members > 0:
		return "db-0"
	}
	return "web-"
}

func (c column) weakestSelector() string {
	switch {
	case c.cron:
		return "job-name"
	case c.members > 0:
		return "statefulset.kubernetes.io/pod-name=db-0"
	}
	return "app=web"
}

func (c column) manifest() string {
	parts := []string{object("v1", "Namespace", "", "shop", "")}
	if c.namespace != "shop" {
		parts = append(parts, object("v1", "Namespace", "", c.namespace, ""))
	}
	parts = append(parts, c.secret())
	if c.cron {
		return strings.Join(append(parts, cronJob()), "")
	}
	if c.members > 0 {
		parts = append(parts, c.database(), c.databaseService())
	}
	if c.unnamed {
		parts = append(parts, object("v1", "Secret", "shop", "address", "stringData: {url: "+c.databaseURL()+"}"))
	}
	return strings.Join(append(parts, c.site(), siteService(), ingress()), "")
}

func object(version, kind, namespace, name, body string) string {
	const header = "---\napiVersion: %s\nkind: %s\nmetadata: {namespace: %q, name: %s}\n%s\n"
	return fmt.Sprintf(header, version, kind, namespace, name, body)
}

const password = `{name: PASSWORD, valueFrom: {secretKeyRef: {name: ` + secret + `, key: password}}}`

func (c column) secret() string {
	return object("v1", "Secret", c.namespace, secret, "stringData: {password: x}")
}

func (c column) databaseURL() string {
	host := "db"
	if c.namespace != "shop" {
		host += "." + c.namespace + ".svc.cluster.local"
	}
	return `"postgres://shop@` + host + `:5432/shop"`
}

func (c column) site() string {
	env, probe := password, ""
	if c.members > 0 {
		source := "value: " + c.databaseURL()
		if c.unnamed {
			source = "valueFrom: {secretKeyRef: {name: address, key: url}}"
		}
		env = fmt.Sprintf(`{name: DATABASE_URL, %s}, {name: QUORUM, value: "%d"}`, source, c.members/2+1)
	}
	if c.probed {
		probe = "readinessProbe: {exec: {command: [check]}, periodSeconds: 3},"
	}
	return object("apps/v1", "Deployment", "shop", "web", fmt.Sprintf(`spec:
  replicas: %d
  progressDeadlineSeconds: 60 # a release that never becomes Ready hurts nobody, and is reported only then
  selector: {matchLabels: {app: web}}
  template:
    metadata: {labels: {app: web}}
    spec:
      automountServiceAccountToken: false
      containers: [{name: web, image: "web:1", command: [serve], ports: [{containerPort: 8080}], %s env: [%s]}]`,
		siteReplicas, probe, env))
}

func siteService() string {
	const spec = "spec: {selector: {app: web}, ports: [{port: 80, targetPort: 8080}]}"
	return object("v1", "Service", "shop", "front", spec)
}

func ingress() string {
	return object("networking.k8s.io/v1", "Ingress", "shop", "shop", `spec:
  ingressClassName: shepherd
  rules:
  - host: `+siteHost+`
    http: {paths: [{path: /, pathType: Prefix, backend: {service: {name: front, port: {number: 80}}}}]}`)
}

func (c column) database() string {
	class, env := "", password
	if c.replicated {
		class = "storageClassName: replicated,"
		env += `, {name: PREALLOCATED, value: "true"}`
	}
	return object("apps/v1", "StatefulSet", c.namespace, "db", fmt.Sprintf(`spec:
  replicas: %d
  serviceName: db
  selector: {matchLabels: {app: db}}
  template:
    metadata: {labels: {app: db}}
    spec:
      automountServiceAccountToken: false
      affinity:
        podAntiAffinity:
          requiredDuringSchedulingIgnoredDuringExecution:
          - {topologyKey: kubernetes.io/hostname, labelSelector: {matchLabels: {app: db}}}
      containers:
      - {name: db, image: "db:1", command: [serve], env: [%s], volumeMounts: [{name: data, mountPath: /data}]}
  volumeClaimTemplates:
  - metadata: {name: data}
    spec: {%s accessModes: [ReadWriteOnce], resources: {requests: {storage: 64Mi}}}`, c.members, env, class))
}

func (c column) databaseService() string {
	return object("v1", "Service", c.namespace, "db", "spec: {selector: {app: db}, ports: [{port: 5432}]}")
}

// cronJob runs for most of each minute, so that the rows interrupt a run.
func cronJob() string {
	return object("batch/v1", "CronJob", "shop", "report", `spec:
  schedule: "* * * * *"
  jobTemplate:
    spec:
      backoffLimit: 2
      template:
        spec:
          automountServiceAccountToken: false
          restartPolicy: Never
          containers: [{name: report, image: "report:1", command: [sleep, 50s], env: [`+password+`]}]`)
}
