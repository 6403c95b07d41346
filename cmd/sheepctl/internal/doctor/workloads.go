package doctor

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"strings"

	"k8s.io/client-go/rest"

	"github.com/shepherd-project/shepherd/api/workloads"
	"github.com/shepherd-project/shepherd/cmd/internal/finding"
	"github.com/shepherd-project/shepherd/cmd/sheepctl/internal/survey"
)

const (
	workloadCheck = "workload"
	// maxWorkloads is how many workloads get a finding of their own.
	maxWorkloads = 50
)

// askWorkloads asks only a healthy server: the state of any other may be old.
func (e *evidence) askWorkloads(ctx context.Context, cluster survey.Cluster, progress io.Writer) {
	fmt.Fprintln(progress, "examining the workloads")
	e.workloadsErr = errors.New("no healthy server is reachable")
	for i, s := range e.status.Servers {
		if e.workloadsErr != nil && s.Error == "" && e.status.Members[i].Healthy && e.status.Leader != "" {
			e.workloads, e.workloadsErr = examineWorkloads(ctx, cluster.ConfigFor(s.URL))
		}
	}
}

func examineWorkloads(ctx context.Context, config *rest.Config) (*workloads.Report, error) {
	config.Timeout = requestTimeout
	client, err := rest.HTTPClientFor(config)
	if err != nil {
		return nil, err
	}
	return workloads.Examine(ctx, func(ctx context.Context, uri string) (*http.Response, error) {
		req, err := http.NewRequestWithContext(ctx, http.MethodGet, config.Host+uri, nil)
		if err != nil {
			return nil, err
		}
		return client.Do(req)
	}, "")
}

// allWorkloads adds nothing for a cluster without workloads.
func (v *verdict) allWorkloads() {
	v.unmet.judge(v.Report)
	if v.workloadsErr != nil {
		v.unknown("cluster", v.workloadsErr, workloadCheck)
		return
	} else if v.workloads == nil {
		return
	}
	count, troubled := map[workloads.Health]int{}, 0
	for _, w := range v.workloads.Workloads {
		if count[w.Health]++; w.Cause == nil {
			continue
		}
		status := finding.Warning
		if w.Health == workloads.Down {
			status = finding.Failed
		}
		if troubled++; troubled <= maxWorkloads {
			v.Check(workloadCheck, strings.ToLower(w.Kind)+"/"+w.Namespace+"/"+w.Name).Add(status, fmt.Sprintf("%s. %s: %s", w.Summary, w.Cause.Reason, w.Cause.Detail), w.Cause.Remedy)
		}
	}
	c := v.Check(workloadCheck, "cluster")
	if troubled > maxWorkloads {
		c.Add(finding.Warning, fmt.Sprintf("%d more workloads have problems", troubled-maxWorkloads), "`sheepctl ui` lists all of them")
	}
	switch forbidden := v.workloads.Forbidden; {
	case len(forbidden) > 0:
		c.Add(finding.Unknown, "not checked: you may not list "+some(forbidden), "run doctor again with the ClusterRole view, or as an administrator")
	case troubled == 0 && len(v.workloads.Workloads) > 0:
		c.OK(fmt.Sprintf("%d healthy, %d still starting, %d idle", count[workloads.Healthy], count[workloads.Starting], count[workloads.Idle]))
	}
}
