// Package workload gives the controllers work in a simulated cluster, changes its specs at random, and
// says whether the cluster has converged to them.
package workload

import (
	"encoding/base64"
	"fmt"
	"math/rand/v2"
	"net/http"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/shepherd-project/shepherd/api/resource"
	"github.com/shepherd-project/shepherd/api/wire"
	"github.com/shepherd-project/shepherd/scripts/sim/internal/trace"
)

// Namespace holds the workloads, except those that are deleted with a namespace of their own.
const Namespace = "apps"

const (
	core  = "/api/v1/namespaces/" + Namespace
	apps  = "/apis/apps/v1/namespaces/" + Namespace
	batch = "/apis/batch/v1/namespaces/" + Namespace

	autoscalers = "/apis/autoscaling/v2/namespaces/" + Namespace + "/horizontalpodautoscalers"
)

// VIPs is the pool for load balancers. It is small, so that its addresses are used again.
const VIPs = "10.0.3.1-10.0.3.3"

// WidgetDefinition is the path and the body that define a custom resource with a CEL rule.
var WidgetDefinition = [2]string{"/apis/apiextensions.k8s.io/v1/customresourcedefinitions", `{"metadata":{"name":"widgets.example.com"},"spec":{
	"group":"example.com","scope":"Namespaced","names":{"plural":"widgets","kind":"Widget"},"versions":[{"name":"v1","served":true,"storage":true,
	"schema":{"openAPIV3Schema":{"type":"object","properties":{"spec":{"type":"object","x-kubernetes-preserve-unknown-fields":true,
	"properties":{"size":{"type":"integer","default":1}},"x-kubernetes-validations":[{"rule":"self.size > 0"}]}}}}}]}}`}

// Service is an HTTPS server outside the cluster.
type Service struct {
	URL string
	CA  []byte
}

// Config is what a Workload needs. All fields are required.
type Config struct {
	Seed uint64
	// Send makes a request at any server. A PATCH is a merge patch.
	Send func(method, path, body string) error
	// Pods returns the names of the pods with a value of the label app.
	Pods  func(app string) []string
	Nodes []string
	// Webhook reviews each new pod. ACME is the directory of the CA for the Sites.
	Webhook, ACME Service
	Trace         *trace.Trace
}

// Workload is for the inside of rt.Run.
type Workload struct {
	Config
	rand    *rand.Rand // its own, so that fewer faults leave the changes as they are
	decoder *resource.Decoder
	created int
	serial  int
	// doomed are the paths of short-lived objects. Their deletion may have failed.
	doomed []string
}

// New returns a Workload.
func New(cfg Config) *Workload {
	return &Workload{Config: cfg, rand: rand.New(rand.NewPCG(cfg.Seed, 1)), decoder: resource.NewDecoder(1 << 20)}
}

// Exclude reports whether two different pods with these names must never run at once.
func Exclude(a, b string) bool {
	if strings.HasPrefix(a, "sole-") {
		return strings.HasPrefix(b, "sole-")
	}
	return a == b && (strings.HasPrefix(a, "fenced-") || strings.HasPrefix(a, "db-") || strings.HasPrefix(a, "disk-"))
}

// template returns a pod template. extra continues its spec.
func template(app, annotations, command, extra string) string {
	return fmt.Sprintf(`"template":{"metadata":{"labels":{"app":%q},"annotations":{%s}},"spec":{"terminationGracePeriodSeconds":2,
		"containers":[{"name":"main","image":"app:1","command":[%s]}]%s}}`, app, annotations, command, extra)
}

// set returns a Deployment, StatefulSet or DaemonSet. spec ends with a comma.
func set(name, spec, annotations string) string {
	return fmt.Sprintf(`{"metadata":{"name":%q},"spec":{%s"selector":{"matchLabels":{"app":%[1]q}},%[3]s}}`, name, spec, template(name, annotations, `"serve"`, ""))
}

func job(completions int) string {
	return fmt.Sprintf(`{"completions":%d,"parallelism":2,"backoffLimit":100,%s}`, completions, template("job", "", `"sleep","2s"`, `,"restartPolicy":"Never"`))
}

func rolling(replicas, surge, unavailable int) string {
	return fmt.Sprintf(`"replicas":%d,"minReadySeconds":1,"revisionHistoryLimit":2,"strategy":{"rollingUpdate":{"maxSurge":%d,"maxUnavailable":%d}},`, replicas, surge, unavailable)
}

func loadBalancer(name string) string {
	return fmt.Sprintf(`{"metadata":{"name":%q},"spec":{"type":"LoadBalancer","selector":{"app":"web"},"ports":[{"port":80}]}}`, name)
}

// fence is the annotation of a fenced pod.
const fence = `"shepherd.io/fence-after":"10s"`

func (w *Workload) objects() [][2]string {
	surge := int(w.Seed / 4 % 3)
	return [][2]string{
		{"/api/v1/namespaces", `{"metadata":{"name":"` + Namespace + `"}}`},
		{"/apis/admissionregistration.k8s.io/v1/validatingwebhookconfigurations", fmt.Sprintf(`{"metadata":{"name":"pods"},"webhooks":[{"name":"pods.example.com",
			"admissionReviewVersions":["v1"],"sideEffects":"None","timeoutSeconds":5,"clientConfig":{"url":%q,"caBundle":%q},
			"rules":[{"apiGroups":[""],"apiVersions":["v1"],"operations":["CREATE"],"resources":["pods"]}]}]}`, w.Webhook.URL, base64.StdEncoding.EncodeToString(w.Webhook.CA))},
		{core + "/resourcequotas", `{"metadata":{"name":"pods"},"spec":{"hard":{"pods":"100"}}}`},
		{core + "/services", loadBalancer("web")},
		{ingresses, ingress("web.test", wire.IssuerPrivate)},
		{"/api/v1/namespaces/kube-system/configmaps", w.acmeSettings()},
		{"/apis/networking.k8s.io/v1/namespaces/" + Namespace + "/networkpolicies", `{"metadata":{"name":"web"},"spec":{"podSelector":{"matchLabels":{"app":"web"}},
			"ingress":[{"from":[{"podSelector":{"matchLabels":{"app":"guarded"}}}]}]}}`},
		{"/apis/policy/v1/namespaces/" + Namespace + "/poddisruptionbudgets", `{"metadata":{"name":"guarded"},"spec":{"minAvailable":2,"selector":{"matchLabels":{"app":"guarded"}}}}`},
		{apps + "/deployments", set("web", rolling(3, surge, 1-min(surge, 1)), "")},
		{apps + "/deployments", set("guarded", rolling(3, 1, 0), "")},
		{apps + "/statefulsets", set("fenced", `"replicas":2,`, fence)},
		{apps + "/statefulsets", mounting(set("db", `"replicas":2,"podManagementPolicy":"Parallel",`+claims(""), ""))},
		{apps + "/deployments", set("scaled", rolling(1, 1, 0), "")},
		{autoscalers, `{"metadata":{"name":"scaled"},"spec":{"minReplicas":1,"maxReplicas":1,"scaleTargetRef":{"apiVersion":"apps/v1","kind":"Deployment","name":"scaled"}}}`},
		{apps + "/daemonsets", set("everywhere", "", "")},
		{batch + "/jobs", `{"metadata":{"name":"once"},"spec":` + job(6) + `}`},
		{batch + "/cronjobs", `{"metadata":{"name":"minutely"},"spec":{"schedule":"* * * * *","concurrencyPolicy":"Forbid","jobTemplate":{"spec":` + job(1) + `}}}`},
	}
}

// Create creates the workloads. After an error it can be called again.
func (w *Workload) Create() error {
	if err := w.labelIngressNodes(); err != nil {
		return err
	}
	for _, o := range slices.Concat(w.objects(), csiObjects(), replicatedObjects())[w.created:] {
		if err := w.Send(http.MethodPost, o[0], o[1]); err != nil && !HasCode(err, http.StatusConflict) {
			return fmt.Errorf("%s: %w", o[0], err)
		}
		w.created++
	}
	return nil
}

// Change changes specs for the given time, mostly in the middle of a rollout. A request may fail.
func (w *Workload) Change(d time.Duration) {
	var requests sync.WaitGroup
	defer requests.Wait()
	w.publishSites(&requests, d)
	for start := time.Now(); time.Since(start) < d; time.Sleep(time.Duration(w.rand.Int64N(int64(3 * time.Second)))) {
		requests.Go(w.change())
	}
}

func (w *Workload) change() func() {
	w.serial++
	serial, kind, number := w.serial, w.rand.IntN(20), w.rand.IntN(60)
	restart := fmt.Sprintf(`{"spec":{"template":{"metadata":{"annotations":{"version":"%d"}}}}}`, serial)
	replicas := func(limit int) string { return fmt.Sprintf(`{"spec":{"replicas":%d}}`, number%(limit+1)) }
	stateful := apps + "/statefulsets/" + []string{"fenced", "db"}[number/30]
	name, life := fmt.Sprint("short-", serial), time.Duration(number)*20*time.Millisecond
	return func() {
		switch kind {
		case 0, 1:
			w.try(http.MethodPatch, apps+"/deployments/web", restart)
		case 2, 3:
			w.try(http.MethodPatch, apps+"/deployments/web", replicas(5))
		case 4:
			w.try(http.MethodPatch, stateful, restart)
		case 5:
			w.try(http.MethodPatch, stateful, replicas(3))
		case 6:
			w.try(http.MethodPatch, apps+"/daemonsets/everywhere", restart)
		case 7:
			w.try(http.MethodDelete, core+"/pods?labelSelector=app="+[]string{"web", "fenced", "db", "job", "disk", "mover"}[number%6], "")
		case 8:
			w.evictAll("guarded")
		case 9:
			w.try(http.MethodPatch, autoscalers+"/scaled", fmt.Sprintf(`{"spec":{"minReplicas":%d,"maxReplicas":%[1]d}}`, 1+number%3))
		case 10:
			w.try(http.MethodPost, core+"/services", loadBalancer(name))
			w.deleteAfter(2*life, core+"/services/"+name)
		case 11:
			w.try(http.MethodPost, apps+"/deployments", set(name, rolling(2, 1, 0), ""))
			w.deleteAfter(life, apps+"/deployments/"+name+"?propagationPolicy="+[]string{"Foreground", "Background"}[number%2])
		case 12:
			w.try(http.MethodPatch, apps+"/statefulsets/disk", replicas(3))
		case 13:
			w.try(http.MethodPatch, apps+"/statefulsets/disk", moveTo(w.Nodes[number%len(w.Nodes)]))
		case 14:
			w.try(http.MethodPatch, apps+"/deployments/mover", moveTo(w.Nodes[number%len(w.Nodes)]))
		case 15, 16:
			w.try(http.MethodPost, apps+"/daemonsets", refusedSet(name))
			w.deleteAfter(3*life, apps+"/daemonsets/"+name)
		case 17:
			w.try(http.MethodPatch, apps+[]string{"/statefulsets/mirrored", "/deployments/sqlite"}[number/30], moveTo(w.Nodes[number%len(w.Nodes)]))
		case 18:
			w.try(http.MethodPatch, apps+"/deployments/sole", restart)
		default:
			w.try(http.MethodPost, "/api/v1/namespaces", `{"metadata":{"name":"`+name+`"}}`)
			w.try(http.MethodPost, "/apis/apps/v1/namespaces/"+name+"/deployments", set(name, rolling(2, 1, 0), ""))
			w.try(http.MethodPost, "/apis/example.com/v1/namespaces/"+name+"/widgets", `{"apiVersion":"example.com/v1","kind":"Widget","metadata":{"name":"one"},"spec":{}}`)
			w.deleteAfter(life, "/api/v1/namespaces/"+name)
		}
	}
}

func (w *Workload) deleteAfter(life time.Duration, path string) {
	w.doomed = append(w.doomed, path)
	time.Sleep(life)
	w.try(http.MethodDelete, path, "")
}

// evictAll races for the disruptions that a budget allows.
func (w *Workload) evictAll(app string) {
	var evictions sync.WaitGroup
	defer evictions.Wait()
	for _, name := range w.Pods(app) {
		evictions.Go(func() {
			w.try(http.MethodPost, core+"/pods/"+name+"/eviction", `{"apiVersion":"policy/v1","kind":"Eviction","metadata":{"name":"`+name+`"}}`)
		})
	}
}

func (w *Workload) try(method, path, body string) {
	err := w.Send(method, path, body)
	w.Trace.Logf("load", "%s %s %.100s: %v", method, path, body, err)
	if HasCode(err, http.StatusBadRequest) || HasCode(err, http.StatusUnprocessableEntity) {
		w.Trace.Failf("workload", "%s %s: %v", method, path, err)
	}
}

// Finish gives all runs the same specs, and suspends the CronJob, so that the cluster can come to rest.
// After an error it can be called again.
func (w *Workload) Finish() error {
	for _, path := range w.doomed {
		if err := w.Send(http.MethodDelete, path, ""); err != nil && !HasCode(err, http.StatusNotFound) && !HasCode(err, http.StatusConflict) {
			return err
		}
	}
	for _, patch := range [][2]string{
		{batch + "/cronjobs/minutely", `"suspend":true`}, {autoscalers + "/scaled", `"minReplicas":2,"maxReplicas":2`},
		{apps + "/deployments/web", `"replicas":3`}, {apps + "/statefulsets/fenced", `"replicas":2`}, {apps + "/statefulsets/db", `"replicas":2`},
		{apps + "/statefulsets/disk", `"replicas":2`},
	} {
		if err := w.Send(http.MethodPatch, patch[0], `{"spec":{`+patch[1]+`}}`); err != nil {
			return err
		}
	}
	if err := w.deleteRetainedClaims(); err != nil {
		return err
	}
	return w.finishSites()
}
