package survey

import (
	"context"
	"encoding/json"

	apierrors "k8s.io/apimachinery/pkg/api/errors"
	coreclient "k8s.io/client-go/kubernetes/typed/core/v1"

	"github.com/shepherd-project/shepherd/cluster/backup"
)

// Backups asks a healthy server for the state of the scheduled backups. It returns nil if there
// is none, or if the user may not ask.
func (c Cluster) Backups(ctx context.Context, r *Result) (report *backup.Report, err error) {
	for i, s := range r.Servers {
		if s.Error != "" || s.Leader == "" || !r.Members[i].Healthy {
			continue
		}
		client, err := coreclient.NewForConfig(c.ConfigFor(s.URL))
		if err != nil {
			return nil, err
		}
		ctx, cancel := context.WithTimeout(ctx, 2*nodesTimeout) // the server waits for the others
		defer cancel()
		body, err := client.RESTClient().Get().AbsPath(backup.PathReport).Param("summary", "true").DoRaw(ctx)
		if apierrors.IsForbidden(err) {
			return nil, nil
		} else if err == nil {
			err = json.Unmarshal(body, &report)
		}
		return report, err
	}
	return nil, nil
}
