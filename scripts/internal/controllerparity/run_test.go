package controllerparity

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"strconv"
	"strings"
	"sync/atomic"
	"time"

	"k8s.io/apimachinery/pkg/types"
)

// maxNodeActions limits what the nodes do after one step. Controllers that need more replace pods without end.
const maxNodeActions = 80

// cluster is one side of the comparison.
type cluster interface {
	http.RoundTripper
	// objects returns those of a sequence. The caller must not modify them.
	objects(namespace string) ([]object, error)
	// settle returns when the controllers have nothing left to do for the sequence.
	settle(*run) error
	// beforeStep is called between two steps.
	beforeStep()
	now() time.Time
	// cronTime is the time of a CronJob's nth run. reachCronTime makes it pass for CronJobs that have cronSchedule(n).
	cronTime(n int) time.Time
	cronSchedule(n int) string
	reachCronTime(n int)
}

// sequence is a named list of steps; see [run.do] for their syntax.
type sequence struct {
	name  string
	steps []string
}

// trace has the settled state after each step of a sequence.
type trace []state

// run is one sequence on one cluster.
type run struct {
	cluster
	namespace string
	// load is the CPU use of all pods together, in millicores. The cluster's metrics read it.
	load atomic.Int64
	// holding is set while the nodes do not finish stopping pods.
	holding bool
	// cronRuns counts the scheduled times that have passed, and volumes those that were provisioned.
	cronRuns, volumes int
	// overlookedBy has the kinds whose controllers in Kubernetes may not notice the last step.
	overlookedBy string
	// view is the last settled state.
	view *view
}

func (r *run) play(s sequence) (trace, error) {
	for _, step := range []string{"create Namespace/", "create Node/a", "create Node/b"} {
		if code, err := r.do(step); code != "ok" {
			return nil, errors.Join(fmt.Errorf("%s: response %s", step, code), err)
		}
	}
	r.view = newView(r, nil)
	var states trace
	for _, step := range s.steps {
		r.beforeStep()
		response, err := r.do(step)
		if err != nil {
			return nil, fmt.Errorf("%s: %w", step, err)
		}
		settled, err := r.playNodes()
		if err != nil {
			return nil, fmt.Errorf("after %s: %w", step, err)
		}
		r.view.state["Step"] = fields{"response": response, "settled": strconv.FormatBool(settled)}
		states = append(states, r.view.state)
	}
	return states, nil
}

// playNodes lets the controllers and the nodes take turns. The nodes do one thing in each turn, so that
// both clusters see the same events in the same order.
func (r *run) playNodes() (settled bool, err error) {
	for range maxNodeActions {
		if err := r.settle(r); err != nil {
			return false, err
		}
		objects, err := r.objects(r.namespace)
		if err != nil {
			return false, err
		}
		r.view = newView(r, objects)
		acted, err := r.nodeAction()
		if !acted || err != nil {
			return true, err
		}
	}
	return false, nil
}

// statusError is a response that reports a failure.
type statusError struct {
	code int
	text string
}

func (e *statusError) Error() string { return fmt.Sprintf("status %d: %s", e.code, e.text) }

var patchTypes = map[string]types.PatchType{"MERGE": types.MergePatchType, "STRATEGIC": types.StrategicMergePatchType}

// send makes a request. The verbs MERGE and STRATEGIC are patches.
func send(c http.RoundTripper, verb, path string, body any) ([]byte, error) {
	contentType := "application/json"
	if patch, ok := patchTypes[verb]; ok {
		verb, contentType = http.MethodPatch, string(patch)
	}
	var data []byte
	if body != nil {
		data = must(json.Marshal(body))
	}
	request := must(http.NewRequest(verb, path, bytes.NewReader(data)))
	request.Header.Set("Content-Type", contentType)
	response, err := c.RoundTrip(request)
	if err != nil {
		return nil, err
	}
	defer response.Body.Close()
	data, err = io.ReadAll(response.Body)
	if err == nil && response.StatusCode >= http.StatusMultipleChoices {
		err = &statusError{response.StatusCode, fmt.Sprintf("%s %s: %s", verb, path, strings.TrimSpace(string(data)))}
	}
	return data, err
}

func (r *run) send(verb, path string, body any) error {
	_, err := send(r.cluster, verb, path, body)
	return err
}

func hasCode(err error, code int) bool {
	status, ok := errors.AsType[*statusError](err)
	return ok && status.code == code
}

// pathOf returns the URL path of one of the sequence's objects.
func (r *run) pathOf(o object) string {
	return kinds[o.kind()].path(r.namespace) + "/" + o.name()
}

// ago returns a timestamp in the past.
func (r *run) ago(d time.Duration) string {
	return r.now().Add(-d).UTC().Format(time.RFC3339)
}
