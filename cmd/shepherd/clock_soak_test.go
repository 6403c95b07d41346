//go:build soak

package main

import (
	"fmt"
	"net/http"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"syscall"
	"testing"
	"time"

	authenticationv1 "k8s.io/api/authentication/v1"
	batchv1 "k8s.io/api/batch/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/kubernetes"
	"k8s.io/client-go/rest"
	"k8s.io/client-go/tools/clientcmd"

	"github.com/shepherd-project/shepherd/cluster/pki"
)

// clockCluster is three servers, each with a wall clock of its own, and an agent with the true one.
type clockCluster struct {
	t       *testing.T
	servers []*testServer
	agent   *testAgent
}

func newClockCluster(t *testing.T) *clockCluster {
	l, c := newLab(t), &clockCluster{t: t}
	c.servers = []*testServer{l.server("a"), l.server("b"), l.server("c")}
	a := c.servers[0]
	c.set(0, c.servers...)
	c.start(a, "--bootstrap").awaitReady()
	for _, s := range c.servers[1:] {
		c.start(s, "--join", a.address, "--token-file", a.token(pki.RoleServer)).awaitReady()
	}
	a.awaitVoters(3)
	c.agent = l.agent("w").joinVia(t, a)
	c.agent.awaitLog("node registered")
	return c
}

func (c *clockCluster) set(offset time.Duration, servers ...*testServer) {
	for _, s := range servers {
		check(c.t, pki.WriteFile(s.dir+".clock", []byte(offset.String())))
	}
}

func (c *clockCluster) start(s *testServer, args ...string) *testServer {
	return s.runAs(c.t, func(cmd *exec.Cmd) { cmd.Env = append(cmd.Env, clockFile+"="+s.dir+".clock") }, args...)
}

// stop also checks the log of the run that it ends.
func (c *clockCluster) stop(servers ...*testServer) {
	for _, s := range servers {
		s.kill()
		if strings.Contains(s.out.String(), "0001-01-01") {
			c.t.Errorf("the log of %s has a date of the year 1", s.name)
		}
	}
}

func (c *clockCluster) reboot(offset time.Duration, servers ...*testServer) {
	c.stop(servers...)
	c.set(offset, servers...)
	for _, s := range servers {
		c.start(s)
	}
}

// client has the server's admin.kubeconfig as it is now, or a token. Its own clock is off by offset.
func (c *clockCluster) client(s *testServer, offset time.Duration, token string) kubernetes.Interface {
	config, err := clientcmd.BuildConfigFromFlags("https://"+s.address, filepath.Join(s.dir, "admin.kubeconfig"))
	check(c.t, err)
	if token != "" {
		config.CertData, config.KeyData = nil, nil
	}
	secure, err := rest.TLSConfigFor(config)
	check(c.t, err)
	secure.Time = func() time.Time { return time.Now().Add(offset) }
	client, err := kubernetes.NewForConfig(&rest.Config{Host: config.Host, BearerToken: token, QPS: -1,
		Transport: &http.Transport{TLSClientConfig: secure, DialContext: s.dial(), DisableKeepAlives: true}})
	check(c.t, err)
	return client
}

// wantTime waits until these servers date new objects by offset, and the agent has a certificate
// for that time. It logs how long that took.
func (c *clockCluster) wantTime(what string, offset time.Duration, servers ...*testServer) {
	t, begun := c.t, time.Now()
	t.Helper()
	for _, s := range servers {
		eventually(t, 20*time.Second, what+": "+s.name, func() error {
			made, err := c.client(s, offset, "").CoreV1().ConfigMaps("default").Create(t.Context(),
				&corev1.ConfigMap{ObjectMeta: metav1.ObjectMeta{Name: "dated"}}, metav1.CreateOptions{DryRun: []string{metav1.DryRunAll}})
			if err == nil && (time.Until(made.CreationTimestamp.Time)-offset).Abs() > 3*time.Second {
				err = fmt.Errorf("a new object is dated %v", made.CreationTimestamp)
			}
			<-time.After(100 * time.Millisecond) // each attempt is a TLS handshake
			return err
		})
	}
	served := time.Since(begun)
	eventually(t, 20*time.Second, what+": the agent", func() error {
		source, err := c.agent.certificate()
		if err == nil && source.NeedsRenewal(time.Now().Add(offset)) {
			err = fmt.Errorf("its certificate begins on %v", source.Leaf().NotBefore)
		}
		return err
	})
	t.Logf("%s: servers right after %.1f s, the agent's certificate after %.1f s", what, served.Seconds(), time.Since(begun).Seconds())
	maps := c.client(servers[0], offset, "").CoreV1().ConfigMaps("default")
	made, err := maps.Create(t.Context(), &corev1.ConfigMap{ObjectMeta: metav1.ObjectMeta{GenerateName: "dated-"}}, metav1.CreateOptions{})
	check(t, err)
	_, err = maps.Get(t.Context(), made.Name, metav1.GetOptions{}) // now this server has it too, as a recovery needs
	check(t, err)
}

//gate:release operations
func TestWrongClocksAtBoot(t *testing.T) {
	c, ctl := newClockCluster(t), sheepctl(t)
	all, a := c.servers, c.servers[0]
	c.reboot(200*day, a)
	c.wantTime("one boots 200 days ahead", 0, all...)
	c.set(0, a)
	for _, offset := range []time.Duration{200 * day, 600 * day} {
		c.agent.stop()
		c.reboot(offset, all...)
		c.agent.joinVia(t, a)
		c.wantTime(fmt.Sprintf("all were off until day %d", offset/day), offset, all...)
		if strings.Contains(c.agent.out.String(), "machine is joining") {
			t.Error("the agent needed its token")
		}
	}
	c.reboot(0, all...)
	c.wantTime("all boot with corrected clocks", 0, all...)
	if out, ok := ctl(a, "wait", "node/w", "--for=condition=Ready", "--timeout=2m"); !ok {
		t.Error(out)
	}

	c.reboot(200*day, all...)
	c.wantTime("all boot 200 days ahead", 200*day, all...)
	c.stop(all...)
	c.set(0, a)
	if p := startOn(t, a.machine, nil, "recover", "--data-dir", a.dir); p.wait(time.Minute) != 0 {
		t.Fatal("recover has refused")
	}
	c.start(a)
	c.wantTime("one is recovered with the right clock", 0, a)
	if out, ok := ctl(a, "get", "configmaps"); !ok || strings.Count(out, "dated-") != 6 {
		t.Errorf("after the recovery: %s", out)
	}
	c.stop(a)
}

//gate:release operations
func TestWrongClocksAreCorrectedLive(t *testing.T) {
	c, ctl := newClockCluster(t), sheepctl(t)
	ctx, all, a := t.Context(), c.servers, c.servers[0]
	c.reboot(-2*time.Hour, all...)
	c.wantTime("all boot 2 h behind", -2*time.Hour, all...)
	admin := c.client(a, 0, "")
	spec := corev1.PodSpec{RestartPolicy: corev1.RestartPolicyNever, NodeSelector: map[string]string{"no": "node"}, Containers: []corev1.Container{{Name: "c", Image: "i"}}}
	_, err := admin.CoreV1().Pods("default").Create(ctx, &corev1.Pod{ObjectMeta: metav1.ObjectMeta{Name: "web"}, Spec: spec}, metav1.CreateOptions{})
	check(t, err)
	_, err = admin.BatchV1().CronJobs("default").Create(ctx, &batchv1.CronJob{ObjectMeta: metav1.ObjectMeta{Name: "daily"}, Spec: batchv1.CronJobSpec{
		Schedule: time.Now().UTC().Add(-time.Hour).Format("4 15 * * *"), TimeZone: new("UTC"),
		JobTemplate: batchv1.JobTemplateSpec{Spec: batchv1.JobSpec{Template: corev1.PodTemplateSpec{Spec: spec}}},
	}}, metav1.CreateOptions{})
	check(t, err)
	issue := func() string {
		issued, err := admin.CoreV1().ServiceAccounts("default").CreateToken(ctx, "default", &authenticationv1.TokenRequest{Spec: authenticationv1.TokenRequestSpec{
			BoundObjectRef: &authenticationv1.BoundObjectReference{APIVersion: "v1", Kind: "Pod", Name: "web"},
		}}, metav1.CreateOptions{})
		check(t, err)
		return issued.Status.Token
	}
	before := issue()
	c.set(0, all...)
	c.wantTime("NTP corrects them by 2 h", 0, all...)
	eventually(t, 20*time.Second, "the CronJob that is due", func() error {
		jobs, err := admin.BatchV1().Jobs("default").List(ctx, metav1.ListOptions{})
		if err == nil && len(jobs.Items) != 1 {
			err = fmt.Errorf("%d Jobs", len(jobs.Items))
		}
		return err
	})
	if out, _ := ctl(a, "doctor"); !regexp.MustCompile(`(?m)^ok +clock +cluster `).MatchString(out) { // it also judges this test's machines
		t.Errorf("doctor: %s", out)
	}
	after := issue()
	c.reboot(0, byName(t, a.awaitVoters(3).Leader, all...))
	c.wantTime("the next election", 0, all...)
	for _, s := range all {
		for when, token := range map[string]string{"before": before, "after": after} {
			if _, err := c.client(s, 0, token).AuthenticationV1().SelfSubjectReviews().Create(ctx, &authenticationv1.SelfSubjectReview{}, metav1.CreateOptions{}); err != nil {
				t.Errorf("a pod's token from %s the step, on %s: %v", when, s.name, err)
			}
		}
	}
	for _, offset := range []time.Duration{200 * day, 0, 400 * day, 0} {
		c.set(offset, all...)
		c.wantTime(fmt.Sprintf("a live step to day %d", offset/day), offset, all...)
	}
	c.stop(all...)
}

func (a *testAgent) joinVia(t *testing.T, s *testServer) *testAgent {
	t.Helper()
	return a.run(t, "--mode=agent", "--join", s.address, "--token-file", s.token(pki.RoleAgent))
}

func (a *testAgent) stop() {
	a.signal(syscall.SIGTERM)
	a.wait(15 * time.Second)
}
