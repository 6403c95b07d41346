//go:build linux

package outages

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"math/rand/v2"
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/kubernetes"
	"k8s.io/client-go/rest"
	"k8s.io/client-go/tools/clientcmd"

	"github.com/shepherd-project/shepherd/cmd/internal/layout"
	"github.com/shepherd-project/shepherd/cmd/sheepctl/internal/deploy/restore"
	"github.com/shepherd-project/shepherd/cmd/sheepctl/internal/deploy/session"
	"github.com/shepherd-project/shepherd/fsm"
	"github.com/shepherd-project/shepherd/scripts/testenv"
)

const filledLine = "is restored on node"

func withDatabase(t *testing.T, test func(s *sequence)) {
	testenv.Root(t)
	inLab(t, func(l *lab) {
		p := &dataPair{lab: l, replicas: 1, class: "local", first: dataOperation{needsBackups: true}}
		p.install()
		test(&sequence{operator: &operator{dataPair: p, ctx: l.running}, random: rand.New(rand.NewPCG(1, 0))})
	})
}

// interrupted ends a restore once it has filled its volume.
func (s *sequence) interrupted(run func(session.Options) error) {
	var interrupt context.CancelFunc
	s.ctx, interrupt = context.WithCancel(s.running)
	defer interrupt()
	options := s.options("restore")
	options.Out = io.MultiWriter(options.Out, trigger{text: filledLine, fire: interrupt})
	if err := run(options); err == nil || s.ctx.Err() == nil {
		s.Fatalf("the restore was not interrupted, and returned %v", err)
	}
	s.ctx = s.running
}

// trigger fires while a command prints a text, so the command cannot take its next step first.
type trigger struct {
	text string
	fire func()
}

func (t trigger) Write(line []byte) (int, error) {
	if strings.Contains(string(line), t.text) {
		t.fire()
	}
	return len(line), nil
}

func (s *sequence) wantError(err error, parts ...string) {
	s.Helper()
	for _, part := range parts {
		if !strings.Contains(fmt.Sprint(err), part) {
			s.Errorf("got %v, want an error with %q", err, part)
		}
	}
}

// playWith creates a Secret and deletes a ConfigMap, in the cluster of a server.
func (s *sequence) playWith(h *host) {
	api, err := h.admin()
	s.must(err)
	secret := &corev1.Secret{ObjectMeta: metav1.ObjectMeta{Name: "test"}}
	_, err = api.CoreV1().Secrets(dataNamespace).Create(s.ctx, secret, metav1.CreateOptions{})
	s.must(errors.Join(err, api.CoreV1().ConfigMaps(dataNamespace).Delete(s.ctx, "settings", metav1.DeleteOptions{})))
}

func (s *sequence) saveWithSettings() {
	s.sheepctl("create", "configmap", "settings", "-n", dataNamespace)
	s.must(s.saveState())
}

//gate:slow
func TestRehearsalIsAnotherCluster(t *testing.T) {
	withDatabase(t, func(s *sequence) {
		s.sheepctl("create", "cronjob", "billing", "--image=bill:1", "--schedule=* * * * *")
		s.must(s.saveState())
		s.must(s.restoreOntoNewSpare(s.options("restore")))
		if _, err := os.Stat(s.ownKubeconfig()); !errors.Is(err, fs.ErrNotExist) {
			s.Errorf("the rehearsal has touched the usual kubeconfig: %v", err)
		}
		config, err := clientcmd.BuildConfigFromFlags("", s.rehearsalKubeconfig())
		s.must(err)
		rehearsal := kubernetes.NewForConfigOrDie(s.connect(config))

		stray := rest.CopyConfig(s.cluster.Config)
		stray.Host, stray.ServerName = config.Host, config.ServerName
		_, err = kubernetes.NewForConfigOrDie(stray).CoreV1().Nodes().List(s.ctx, metav1.ListOptions{})
		s.wantError(err, "unknown authority")

		s.must(s.spare[0].confirm(s.ctx))
		time.Sleep(3 * time.Minute)
		if !s.server(s.spare[0].name).Store().View().RestoreUnconfirmed() {
			s.Error("the rehearsal is confirmed")
		}
		jobs, err := rehearsal.BatchV1().Jobs("").List(s.ctx, metav1.ListOptions{})
		if err != nil || len(jobs.Items) > 0 {
			s.Errorf("the rehearsal has the Jobs %v (%v)", jobs, err)
		}
		isOfRehearsal := func(row string) bool { return strings.HasPrefix(row, rehearsalRow) }
		if !slices.ContainsFunc(s.rows.existing(), isOfRehearsal) || !s.writes(time.Minute) {
			s.Error("the rehearsal and the original do not both run their pod")
		}

		s.wantError(s.restoreOnto(s.onSpare(s.options("restore")), s.savedState(), false), "still runs", "--rehearse")
		live := s.onSpare(s.options("restore"))
		live.Workers = append(live.Workers, s.home().name)
		options := restore.Options{File: s.savedState(), Kubeconfig: s.rehearsalKubeconfig(), Rehearse: true}
		s.wantError(restore.Run(s.ctx, live, options), "needs spare machines")
		options.Kubeconfig = s.kubeconfig()
		s.wantError(restore.Run(s.ctx, s.onSpare(live), options), "a file of its own")
		if _, err := rehearsal.CoreV1().Nodes().List(s.ctx, metav1.ListOptions{}); err != nil {
			s.Errorf("a refused command has ended the rehearsal: %v", err)
		}
	})
}

//gate:slow
func TestRehearsalContinuesOrStartsOver(t *testing.T) {
	withDatabase(t, func(s *sequence) {
		idOfSpare := func() string { return s.server(s.spare[0].name).Store().View().Get(fsm.LastRestoreKey).UID }
		s.interrupted(s.restoreOntoNewSpare)
		first := idOfSpare()
		s.must(s.rehearseOnSpare(s.options("restore")))
		if idOfSpare() != first {
			s.Error("the interrupted rehearsal has started over")
		}
		s.must(s.rehearseOnSpare(s.options("restore")))
		if idOfSpare() == first {
			s.Error("the next rehearsal has continued the finished one")
		}
	})
}

//gate:slow
func TestRealRestoreErasesARehearsal(t *testing.T) {
	withDatabase(t, func(s *sequence) {
		s.saveWithSettings()
		s.interrupted(s.restoreOntoNewSpare)
		time.Sleep(10 * time.Second) // its pod writes
		s.playWith(s.spare[0])
		s.must(s.backUp())
		for _, name := range s.workers() {
			s.site.host(name).cutPower()
		}
		s.turnToSpare()
		s.judgeRestore(s.repeatRestore())
		if got := s.sheepctl("get", "secrets,configmaps", "-n", dataNamespace); strings.Contains(got, "test") || !strings.Contains(got, "settings") {
			s.Errorf("the cluster has the objects of the rehearsal:\n%s", got)
		}
	})
}

// afterInterruptedRestore runs a test once a real restore onto blank machines was interrupted. repeat cannot ask.
func afterInterruptedRestore(t *testing.T, test func(s *sequence, first *host, repeat func() error)) {
	withDatabase(t, func(s *sequence) {
		s.saveWithSettings()
		s.loseServer()
		for _, name := range s.workers() {
			s.site.host(name).cutPower()
		}
		blank := s.site.addHost("", layout.Agent).name
		run := func(options session.Options) error {
			options.Workers = []string{blank}
			return s.restoreOnto(options, s.savedState(), false)
		}
		s.interrupted(run)
		test(s, s.site.host(s.firstServer()), func() error {
			options := s.options("restore")
			options.Interactive, options.In = false, nil
			return run(options)
		})
	})
}

//gate:slow
func TestRepeatedRestoreAsksAboutChanges(t *testing.T) {
	t.Run("unchanged", func(t *testing.T) {
		afterInterruptedRestore(t, func(s *sequence, _ *host, repeat func() error) { s.must(repeat()) })
	})
	t.Run("changed", func(t *testing.T) {
		afterInterruptedRestore(t, func(s *sequence, first *host, repeat func() error) {
			s.playWith(first)
			s.wantError(repeat(), "--yes")
			s.wantError(errors.New(s.printed.String()), "data/settings", "data/test")
		})
	})
	t.Run("a possible test of v0.10.0", func(t *testing.T) {
		afterInterruptedRestore(t, func(s *sequence, first *host, repeat func() error) {
			marker, err := first.read(restoreMarker)
			s.must(err)
			const earlier = `{"rehearsal":{"began":"2026-05-01T00:00:00Z","addresses":["s1"]},"origin"`
			s.must(first.write(restoreMarker, []byte(strings.Replace(string(marker), `{"origin"`, earlier, 1))))
			s.wantError(repeat(), "may be a test")
			s.must(first.confirm(s.ctx))
			s.must(repeat())
		})
	})
}
