package imagesend

import (
	"fmt"
	"io"
	"net/http"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"k8s.io/client-go/rest"
)

const absentStatus = `{"message":"no agent","details":{"causes":[{"reason":"AgentAbsent"}]}}`

// uploadTo returns an Upload whose server responds for each node as serve does.
func uploadTo(serve func(node string) (code int, body string)) *Upload {
	server := roundTripper(func(r *http.Request) (*http.Response, error) {
		code, body := serve(strings.Split(r.URL.Path, "/")[4])
		return &http.Response{StatusCode: code, Body: io.NopCloser(strings.NewReader(body))}, nil
	})
	archive := io.NewSectionReader(strings.NewReader("x"), 0, 1)
	return &Upload{Config: &rest.Config{Host: "http://127.0.0.1", Transport: server}, Out: io.Discard, ErrOut: io.Discard, Archive: archive}
}

func numberedNodes(count int) (nodes []string) {
	for i := range count {
		nodes = append(nodes, fmt.Sprint("w", i))
	}
	return nodes
}

func TestNodesAreAskedInParallel(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		u := uploadTo(func(node string) (int, string) {
			time.Sleep(time.Second)
			return http.StatusOK, `[{"name":"` + node + `"}]`
		})
		nodes, began := numberedNodes(2*parallelAsks), time.Now()
		results := u.ListOn(t.Context(), nodes)
		if took := time.Since(began); took != 2*time.Second {
			t.Errorf("it takes %v, want two round trips", took)
		}
		for i, node := range nodes {
			if r := results[i]; r.Err != nil || r.Node != node || r.Items[0].Name != node {
				t.Errorf("the result of %s is %+v", node, r)
			}
		}
	})
}

func TestAbsentAgentsCostOneWaitAtMost(t *testing.T) {
	nodes := numberedNodes(40)
	const takes = 3 * time.Second
	for name, run := range map[string]func(*testing.T, *Upload) error{
		"list": func(t *testing.T, u *Upload) error { return u.ListOn(t.Context(), nodes)[0].Err },
		"export": func(t *testing.T, u *Upload) error {
			_, err := u.ExportOn(t.Context(), nodes[0], "web:1", true)
			return err
		},
		"remove": func(t *testing.T, u *Upload) error { return u.RemoveOn(t.Context(), nodes, []string{"web:1"})[0].Err },
		"import": func(t *testing.T, u *Upload) error { return u.Run(t.Context(), nodes) },
	} {
		synctest.Test(t, func(t *testing.T) {
			began := time.Now()
			err := run(t, uploadTo(func(string) (int, string) { return http.StatusServiceUnavailable, absentStatus }))
			if took := time.Since(began); err == nil || took != takes {
				t.Errorf("%s: %v after %v, want an error after %v", name, err, took, takes)
			}
		})
	}
}

func TestListOutlastsTheRestartOfAnAgent(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		returns := time.Now().Add(time.Second)
		u := uploadTo(func(string) (int, string) {
			if time.Now().Before(returns) {
				return http.StatusServiceUnavailable, absentStatus
			}
			return http.StatusOK, `[{"name":"web:1"}]`
		})
		if r := u.ListOn(t.Context(), []string{"w"})[0]; r.Err != nil || len(r.Items) != 1 {
			t.Errorf("the result is %+v", r)
		}
	})
}

func TestImportOutlastsTheRestartOfAnAgent(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var attempts atomic.Int32
		u := uploadTo(func(string) (int, string) {
			if attempts.Add(1) < 3 {
				return http.StatusServiceUnavailable, absentStatus
			}
			return http.StatusOK, `{"images":[{"name":"web:1"}]}`
		})
		if err := u.Run(t.Context(), []string{"w"}); err != nil {
			t.Error(err)
		}
	})
}
