// Package lastoutput reads and prints the exit state and last output of pods, for sheepctl postmortem.
package lastoutput

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	typedcorev1 "k8s.io/client-go/kubernetes/typed/core/v1"
	"k8s.io/client-go/rest"

	"github.com/shepherd-project/shepherd/api/wire"
	"github.com/shepherd-project/shepherd/api/wire/postmortem"
)

// maxLines is how much of an existing pod's log is read: as much as nodes keep of a deleted one.
const maxLines = 1000

// Reader reads the pods of one namespace.
type Reader struct {
	Client    typedcorev1.CoreV1Interface
	Namespace string
	// Workload is "kind/name". Without it, all pods are listed, and none has its output.
	Workload string
	Limit    int       // of the pods with output
	Notes    io.Writer // for what is missing
}

// Read returns the deleted pods, and before them those that have failed or are being deleted: an
// event that names this command may be read before its pods are gone.
func (r *Reader) Read(ctx context.Context) (*postmortem.List, error) {
	existing, err := r.existing(ctx) // first, or a pod that is deleted meanwhile is in neither list
	if err != nil {
		return nil, err
	}
	list := &postmortem.List{}
	if err := r.get(ctx, list, "workload", r.Workload); err != nil {
		return nil, err
	}
	existing = slices.DeleteFunc(existing, func(p postmortem.Pod) bool {
		return slices.ContainsFunc(list.Pods, func(deleted postmortem.Pod) bool { return deleted.UID == p.UID })
	})
	list.Pods = append(existing, list.Pods...)
	withoutAgent := map[string]bool{}
	for _, u := range list.Unavailable {
		withoutAgent[u.Node] = u.NoAgent
		fmt.Fprintf(r.Notes, "Warning: the deleted pods of node %s are missing: %s\n", u.Node, line(u.Message))
	}
	if r.Workload != "" {
		r.choose(list)
		for i := range list.Pods {
			p := &list.Pods[i]
			if withoutAgent[p.Node] { // each request for a log would wait for the agent
				fmt.Fprintf(r.Notes, "Warning: the output of pod %s is missing: the agent of node %s is not connected\n", line(p.Name), line(p.Node))
				continue
			}
			r.readOutput(ctx, p)
		}
	}
	return list, nil
}

// choose keeps the first pods, and prefers those that failed.
func (r *Reader) choose(list *postmortem.List) {
	var failed, others []postmortem.Pod
	for _, p := range list.Pods {
		if p.Failed {
			failed = append(failed, p)
		} else {
			others = append(others, p)
		}
	}
	kept := min(len(list.Pods), r.Limit)
	list.Omitted += len(list.Pods) - kept
	list.Pods = append(list.Pods[:0], slices.Concat(failed, others)[:kept]...) // not nil, for JSON
}

func (r *Reader) existing(ctx context.Context) ([]postmortem.Pod, error) {
	found := []postmortem.Pod{}
	pods, err := r.Client.Pods(r.Namespace).List(ctx, metav1.ListOptions{})
	if apierrors.IsForbidden(err) { // the permission to read logs is enough for the deleted ones
		return found, nil
	}
	if err != nil {
		return nil, err
	}
	for i := range pods.Items {
		pod := &pods.Items[i]
		p := postmortem.Describe(pod)
		if p.BelongsTo(r.Workload) && (p.Failed && !wire.PodReady(pod) || pod.DeletionTimestamp != nil || r.Workload == "pod/"+p.Name) {
			found = append(found, p)
		}
	}
	slices.SortStableFunc(found, func(a, b postmortem.Pod) int { return b.Created.Compare(a.Created) })
	return found, nil
}

// request takes the query as names and values.
func (r *Reader) request(query ...string) *rest.Request {
	req := r.Client.RESTClient().Get().Namespace(r.Namespace).Resource(postmortem.Resource).SetHeader("Accept", "application/json")
	for pair := range slices.Chunk(query, 2) {
		req.Param(pair[0], pair[1])
	}
	return req
}

func (r *Reader) get(ctx context.Context, into any, query ...string) error {
	result := r.request(query...).Do(ctx)
	if err := result.Error(); err != nil {
		return err
	}
	body, _ := result.Raw() // its error was checked
	return json.Unmarshal(body, into)
}

// readOutput only warns of a failure: the exit state is still of use, and so are the other pods.
func (r *Reader) readOutput(ctx context.Context, p *postmortem.Pod) {
	var err error
	if p.Deleted.IsZero() {
		err = r.readLogs(ctx, p)
		if err == nil {
			return
		}
	}
	var kept postmortem.Pod // also of a pod that was deleted since the list
	keptErr := r.get(ctx, &kept, "node", p.Node, "uid", p.UID)
	if keptErr == nil {
		*p = kept
		return
	}
	if err == nil {
		err = keptErr
	}
	fmt.Fprintf(r.Notes, "Warning: the output of pod %s is missing: %s\n", line(p.Name), line(err.Error()))
}

func (r *Reader) readLogs(ctx context.Context, p *postmortem.Pod) (err error) {
	for _, c := range p.Containers {
		for i := range c.Runs {
			options := &corev1.PodLogOptions{Container: c.Name, Previous: i < len(c.Runs)-1, TailLines: new(int64(maxLines + 1))}
			result := r.Client.Pods(r.Namespace).GetLogs(p.Name, options).Do(ctx)
			if failure := result.Error(); failure != nil {
				err = failure
				continue
			}
			text, _ := result.Raw() // its error was checked
			run := &c.Runs[i]
			run.Output = string(text)
			if strings.Count(run.Output, "\n") > maxLines {
				_, run.Output, run.Truncated = strings.Cut(run.Output, "\n")
			}
		}
	}
	return err
}
