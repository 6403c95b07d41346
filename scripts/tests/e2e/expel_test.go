package e2e

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/shepherd-project/shepherd/cluster/pki"
)

// TestExpelledWorker follows the manual: with a valid token the agent returns by itself, after a
// rotation only with a new token, and its former certificates stay invalid.
//
//gate:release operations
func TestExpelledWorker(t *testing.T) {
	c := ownCluster(t, 1)
	w := c.workers[0]
	token := filepath.Join(w.Dir, "agent.token")
	giveToken := func() {
		text, err := os.ReadFile(c.token("agent"))
		if err == nil {
			err = pki.WriteFile(token, text)
		}
		if err != nil {
			t.Fatal(err)
		}
	}
	giveToken()
	w.Daemon.Args[slices.Index(w.Daemon.Args, "--token-file")+1] = token
	if err := errors.Join(w.Daemon.Kill(), w.Daemon.Start()); err != nil {
		t.Fatal(err)
	}
	p := deploy(t, c, "expel", 1)

	// credentials returns a client with the certificate that the agent has now.
	credentials := func() *http.Client {
		dir := filepath.Join(w.Data(), "agent")
		ca, errCA := pki.LoadCA(dir)
		source, err := pki.OpenSource(dir, "agent")
		if err := errors.Join(errCA, err); err != nil {
			t.Fatal(err)
		}
		return &http.Client{Transport: &http.Transport{TLSClientConfig: pki.NewVerifier(ca, time.Now).ClientConfig(source), DialContext: c.desk.Dial, DisableKeepAlives: true}}
	}
	want := func(client *http.Client, status int) {
		t.Helper()
		for _, s := range c.servers {
			resp, err := client.Get("https://" + s.IP + ":" + port + "/api/v1/nodes")
			if err != nil {
				t.Fatal(err)
			}
			resp.Body.Close()
			if resp.StatusCode != status {
				t.Errorf("%s responds with %d, want %d", s.Name, resp.StatusCode, status)
			}
		}
	}
	says := func(text string, times int) {
		t.Helper()
		c.await(t, 20*time.Second, "the agent's log", func(context.Context) error {
			if strings.Count(w.Daemon.Output(), text) < times {
				return fmt.Errorf("it lacks %q", text)
			}
			return nil
		})
	}
	runsAgain := func(before map[string]podState) {
		t.Helper()
		c.await(t, 30*time.Second, "a new pod", func(ctx context.Context) error {
			pods, err := runningPods(ctx, c, p.namespace)
			for name := range pods {
				if _, old := before[name]; !old {
					return nil
				}
			}
			return errors.Join(err, errors.New("there is none"))
		})
	}

	first, pods := credentials(), mustRunningPods(t, c, p.namespace)
	want(first, http.StatusOK)
	p.run(t, "delete", "node", w.Name, "--wait=false")
	says("has joined again", 1)
	runsAgain(pods)
	want(first, http.StatusUnauthorized)

	second, pods := credentials(), mustRunningPods(t, c, p.namespace)
	logs := p.start(t, "logs", "-f", "deployment/web")
	p.run(t, "cluster", "rotate-token", "agent")
	want(second, http.StatusOK)
	p.run(t, "delete", "node", w.Name)
	logs.end(t)
	says("it cannot join again", 1)
	says("all pods of this machine are stopped", 1)
	if _, err := c.client.CoreV1().Nodes().Get(t.Context(), w.Name, metav1.GetOptions{}); !apierrors.IsNotFound(err) {
		t.Errorf("the Node is back: %v", err)
	}

	c.await(t, 20*time.Second, "a new token", func(context.Context) error {
		giveToken()
		if strings.Count(w.Daemon.Output(), "has joined again") < 2 {
			return errors.New("the agent has not joined")
		}
		return nil
	})
	runsAgain(pods)
	want(first, http.StatusUnauthorized)
	want(second, http.StatusUnauthorized)
	want(credentials(), http.StatusOK)
}
