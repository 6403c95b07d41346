package survey

import (
	"context"
	"encoding/json"
	"fmt"
	"slices"
	"strings"
	"time"

	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	coreclient "k8s.io/client-go/kubernetes/typed/core/v1"

	"github.com/shepherd-project/shepherd/api/base/words"
)

const nodesTimeout = 3 * time.Second

// Nodes summarizes the STATUS column of `get nodes`.
type Nodes struct {
	Total int `json:"total"`
	Ready int `json:"ready"`
	// Others has the names of the other nodes by their status, such as Unreachable.
	Others map[string][]string `json:"others,omitempty"`
	// Error is why the nodes are unknown.
	Error string `json:"error,omitempty"`
}

// Nodes asks a healthy server. It returns nil if there is none, or if the user may not list nodes.
func (c Cluster) Nodes(ctx context.Context, r *Result) *Nodes {
	for i, s := range r.Servers {
		if s.Error != "" || s.Leader == "" || !r.Members[i].Healthy {
			continue
		}
		table, err := c.nodeTable(ctx, s.URL)
		if apierrors.IsForbidden(err) {
			return nil
		} else if err != nil {
			return &Nodes{Error: err.Error()}
		}
		return summarize(table)
	}
	return nil
}

// nodeTable leaves the objects out, which are large.
func (c Cluster) nodeTable(ctx context.Context, url string) (*metav1.Table, error) {
	client, err := coreclient.NewForConfig(c.ConfigFor(url))
	if err != nil {
		return nil, err
	}
	ctx, cancel := context.WithTimeout(ctx, nodesTimeout)
	defer cancel()
	body, err := client.RESTClient().Get().Resource("nodes").Param("includeObject", string(metav1.IncludeNone)).
		SetHeader("Accept", "application/json;as=Table;v=v1;g=meta.k8s.io").DoRaw(ctx)
	if err != nil {
		return nil, err
	}
	table := &metav1.Table{}
	return table, json.Unmarshal(body, table)
}

func summarize(table *metav1.Table) *Nodes {
	column := slices.IndexFunc(table.ColumnDefinitions, func(c metav1.TableColumnDefinition) bool { return c.Name == "Status" })
	if column < 0 || slices.ContainsFunc(table.Rows, func(row metav1.TableRow) bool { return len(row.Cells) <= column }) {
		return &Nodes{Error: "the server's table has no column Status"}
	}
	n := &Nodes{Total: len(table.Rows), Others: map[string][]string{}}
	for _, row := range table.Rows {
		if status, _, _ := strings.Cut(fmt.Sprint(row.Cells[column]), ","); status == "Ready" {
			n.Ready++
		} else {
			n.Others[status] = append(n.Others[status], fmt.Sprint(row.Cells[0]))
		}
	}
	return n
}

// String names the first few nodes of each status.
func (n *Nodes) String() string {
	if n.Error != "" {
		return "unknown: " + n.Error
	}
	const most = 5
	var others []string
	for status, names := range n.Others {
		others = append(others, "; "+status+": "+words.Some(names, most))
	}
	slices.Sort(others)
	return fmt.Sprintf("%d of %d Ready%s", n.Ready, n.Total, strings.Join(others, ""))
}
