package monitor

import (
	"context"
	"encoding/pem"
	"fmt"
	"net"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	admissionv1 "k8s.io/api/admissionregistration/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/shepherd-project/shepherd/cluster/health/findings"
	"github.com/shepherd-project/shepherd/cluster/health/monitor/internal/journal"
	"github.com/shepherd-project/shepherd/fsm"
)

// byUser is the metadata of an object that has come through the API.
func byUser(namespace, name string) metav1.ObjectMeta {
	managed := []metav1.ManagedFieldsEntry{{Manager: "sheepctl", FieldsV1: metav1.NewFieldsV1("{}")}}
	return metav1.ObjectMeta{Namespace: namespace, Name: name, ManagedFields: managed}
}

func (f *fixture) changes(namespace string) string {
	changes, _ := f.journal.Snapshot().Changes(namespace)
	var lines []string
	for _, c := range changes {
		lines = append(lines, fmt.Sprint(time.Since(c.Time), " ", c.Subject, " ", c.Action, " ", c.Fields))
	}
	return strings.Join(lines, "; ")
}

func TestJournalHasWhatUsersChange(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFixture(t)
		f.put(&corev1.Namespace{ObjectMeta: metav1.ObjectMeta{Name: "ns"}})
		secret := &corev1.Secret{ObjectMeta: byUser("ns", "login"), Data: map[string][]byte{"user": {1}, "password": {2}}}
		f.put(secret)
		time.Sleep(time.Second)
		secret.Data["password"] = []byte("hunter")
		f.put(secret)

		service := &corev1.Service{ObjectMeta: metav1.ObjectMeta{Namespace: "ns", Name: "derived"}}
		f.put(service)
		service.Annotations = map[string]string{"of": "a controller"}
		service.Status.Conditions = []metav1.Condition{{Type: "Ready"}}
		f.put(service)
		f.put(&corev1.Event{ObjectMeta: byUser("ns", "event")})
		pod := &corev1.Pod{ObjectMeta: byUser("ns", "web"), Spec: corev1.PodSpec{NodeName: "w0"}}
		pod.OwnerReferences = []metav1.OwnerReference{{UID: "set", Controller: new(true)}}
		f.put(pod)
		f.apply(fsm.Op{Verb: fsm.Delete, Key: fsm.Key{Resource: "pods", Namespace: "ns", Name: "web"}, UID: "web"})
		time.Sleep(time.Second) // a change has its own date, however late it is read

		const want = "1s secret/ns/login edited [data.password]; 2s secret/ns/login created []"
		if got := f.changes("ns"); got != want {
			t.Errorf("got %s, want %s", got, want)
		}
		if at := f.journal.Snapshot().Departure("set", "w0"); time.Since(at) != time.Second {
			t.Errorf("the pod has left at %v", at)
		}
		if _, since := journal.New(f.cfg.Store, f.cfg.Logger).Snapshot().Changes("ns"); time.Since(since) != time.Second {
			t.Errorf("a server that has just started claims to see back to %v", since)
		}
		f.apply(fsm.Op{Verb: fsm.Delete, Key: fsm.Key{Resource: "namespaces", Name: "ns"}, UID: "ns"})
		if got := f.changes("ns"); got != "" {
			t.Errorf("the next owner of the namespace would see %s", got)
		}
	})
}

func TestBusyObjectsDisplaceNoOtherChanges(t *testing.T) {
	f := newFixture(t)
	f.put(&corev1.Secret{ObjectMeta: byUser("ns", "login")})
	for i := range 200 {
		f.put(&corev1.ConfigMap{ObjectMeta: byUser("ns", "counter"), Data: map[string]string{"n": fmt.Sprint(i)}})
		f.put(&corev1.ConfigMap{ObjectMeta: byUser("busy", fmt.Sprint("c", i))})
		if i%70 == 0 && !strings.Contains(f.changes("ns"), "login") {
			t.Fatalf("after %d writes: %s", i, f.changes("ns"))
		}
	}
	if changes, since := f.journal.Snapshot().Changes("busy"); len(changes) != 32 || since.IsZero() {
		t.Errorf("it keeps %d changes, since %v", len(changes), since)
	}
}

func TestWebhookGetsAHandshakeAndNoRequest(t *testing.T) {
	server := httptest.NewTLSServer(http.HandlerFunc(func(http.ResponseWriter, *http.Request) { t.Error("a request") }))
	defer server.Close()
	f := newFixture(t)
	f.cfg.DialWebhook = func(ctx context.Context, address string) (net.Conn, error) {
		return new(net.Dialer).DialContext(ctx, "tcp", address)
	}
	fails := func(ca []byte) bool {
		f.put(&admissionv1.MutatingWebhookConfiguration{ObjectMeta: byUser("", "c"), Webhooks: []admissionv1.MutatingWebhook{{
			Name: "h", Rules: []admissionv1.RuleWithOperations{{}},
			ClientConfig: admissionv1.WebhookClientConfig{URL: &server.URL, CABundle: ca},
		}}})
		f.probeWebhooks(t.Context())
		return strings.Contains(fmt.Sprint(f.judgeState().Findings), "webhook:mutatingwebhookconfiguration/c:h")
	}
	ca := pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: server.Certificate().Raw})
	if !fails(nil) || fails(ca) {
		t.Error("only the wrong CA must be a finding")
	}
	server.Close()
	if !fails(ca) {
		t.Error("a webhook that has stopped is no finding")
	}
}

func TestJournalHasNodesLabelsOfPodsAndClaims(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFixture(t)
		owners := []metav1.OwnerReference{{Kind: "StatefulSet", UID: "set", Controller: new(true)}}
		node := &corev1.Node{ObjectMeta: metav1.ObjectMeta{Name: "n", Labels: map[string]string{"disk": "ssd"}}}
		pod := &corev1.Pod{ObjectMeta: metav1.ObjectMeta{Namespace: "ns", Name: "db-0", OwnerReferences: owners}}
		claim := &corev1.PersistentVolumeClaim{ObjectMeta: metav1.ObjectMeta{Namespace: "ns", Name: "data", OwnerReferences: owners}}
		f.put(node)
		f.put(pod)
		f.put(claim)
		node.Spec.Taints = []corev1.Taint{{Key: corev1.TaintNodeUnreachable}}
		pod.Status.Phase = corev1.PodRunning
		pod.Spec.NodeName = "n"
		pod.Labels = map[string]string{corev1.LabelTopologyZone: "a"}
		f.put(node)
		f.put(pod)
		if got := f.changes(findings.NodeChanges) + f.changes("ns"); got != "" {
			t.Errorf("the work of controllers is listed: %s", got)
		}

		node.Labels, node.Spec.Taints = nil, []corev1.Taint{{Key: "spare"}}
		pod.Labels["app"] = "other"
		pod.ManagedFields = []metav1.ManagedFieldsEntry{{Manager: "kubectl-label", Time: new(metav1.Now())}}
		f.put(node)
		f.put(pod)
		f.apply(fsm.Op{Verb: fsm.Delete, Key: fsm.Key{Resource: "persistentvolumeclaims", Namespace: "ns", Name: "data"}, UID: "data"})
		const want = "0s node/n edited [spec.taints.spare metadata.labels.disk]; " +
			"0s pvc/ns/data deleted []; 0s pod/ns/db-0 edited [metadata.labels.app]"
		if got := f.changes(findings.NodeChanges) + "; " + f.changes("ns"); got != want {
			t.Fatalf("got %s, want %s", got, want)
		}
		if changes, _ := f.journal.Snapshot().Changes("ns"); changes[0].By != "" || changes[1].By != "kubectl-label" {
			t.Errorf("only the edit shows its tool: %+v", changes)
		}
	})
}

func TestJournalSaysThatAnEditHasMoreFields(t *testing.T) {
	f := newFixture(t)
	f.put(&corev1.Namespace{ObjectMeta: metav1.ObjectMeta{Name: "ns"}})
	for keys, want := range map[string]bool{"abc": false, "abcd": true} {
		settings := &corev1.ConfigMap{ObjectMeta: byUser("ns", keys), Data: map[string]string{}}
		f.put(settings)
		for _, key := range keys {
			settings.Data[string(key)] = "x"
		}
		f.put(settings)
		changes, _ := f.journal.Snapshot().Changes("ns")
		if last := changes[0]; len(last.Fields) != 3 || last.MoreFields != want {
			t.Errorf("an edit of the keys %s is %+v", keys, last)
		}
	}
}

func TestChangesNameTheirUsers(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFixture(t)
		follower := journal.New(f.cfg.Store, f.cfg.Logger)
		write := func(namespace, name, user string) {
			f.put(&corev1.ConfigMap{ObjectMeta: byUser(namespace, name)})
			f.NoteUser(user, []*fsm.Object{f.cfg.Store.View().Get(fsm.Key{Resource: "configmaps", Namespace: namespace, Name: name})})
		}
		write("ns", "settings", "shepherd:user:alice")
		for i := range 3000 { // a busy namespace does not push out the users of another
			if write("busy", fmt.Sprint("c", i), "ci"); i%100 == 0 {
				f.journal.Snapshot()
				follower.Snapshot()
			}
		}
		if lacks, _ := follower.LacksUsers(0); !lacks {
			t.Error("the follower would not ask")
		}
		follower.AddUsers(f.journal.Users(0))
		for _, j := range []*journal.Journal{f.journal, follower} {
			if changes, _ := j.Snapshot().Changes("ns"); len(changes) != 1 || changes[0].By != "alice" {
				t.Errorf("the changes are %+v", changes)
			}
		}
	})
}
