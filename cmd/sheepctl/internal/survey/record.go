package survey

import (
	"context"
	"fmt"
	"io"
	"net/http"
	"slices"
	"strings"
	"time"

	"k8s.io/client-go/rest"

	"github.com/shepherd-project/shepherd/api/wire/rpc"
	"github.com/shepherd-project/shepherd/cluster/health/history"
)

// recordTimeout limits the wait for a cluster that cannot store a note.
const recordTimeout = 5 * time.Second

// Record adds a note to the cluster's history, also after ctx has ended. The work is done by then, so a failure
// is only a warning.
func (c Cluster) Record(ctx context.Context, note history.Note, warnings io.Writer) {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), recordTimeout)
	defer cancel()
	urls := slices.Compact(slices.Clone(c.URLs))
	results := make(chan error, len(urls))
	for _, url := range urls { // all at once, because the command may have stopped one of them
		go func() { results <- c.postNote(ctx, url, note) }()
	}
	var err error
	for range urls {
		if err = <-results; err == nil {
			return
		}
	}
	fmt.Fprintf(warnings, "Warning: `sheepctl history` may lack this %s: %v\n", note.Kind, err)
}

func (c Cluster) postNote(ctx context.Context, url string, note history.Note) error {
	client, err := rest.HTTPClientFor(c.ConfigFor(url))
	if err != nil {
		return err
	}
	req := rpc.Request{Method: http.MethodPost, URL: strings.TrimSuffix(url, "/") + history.PathNotes, Body: note}
	return rpc.CallInto(ctx, client.Do, req, nil)
}
