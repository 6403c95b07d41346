package server

import (
	"context"
	"fmt"
	"time"

	"github.com/shepherd-project/shepherd/api/resource"
	"github.com/shepherd-project/shepherd/fsm"
)

// namespaceTimeout limits how long the first readiness of a server waits for the system namespaces.
// The wait must end, because a fault of one controller would otherwise keep all servers unready.
const namespaceTimeout = 10 * time.Second

// awaitSystemNamespaces waits until the controllers of a new cluster have created the system namespaces.
// In any other cluster the namespaces exist, and the function returns at once.
func awaitSystemNamespaces(ctx context.Context, store *fsm.Store) error {
	ctx, cancel := context.WithTimeout(ctx, namespaceTimeout)
	defer cancel()
	for _, name := range resource.SystemNamespaces() {
		key := fsm.Key{Resource: "namespaces", Name: name}
		for view := store.View(); view.Get(key) == nil; view = store.View() {
			if err := store.WaitRevision(ctx, view.Revision()+1); err != nil {
				return fmt.Errorf("wait for the namespace %s: %w", name, err)
			}
		}
	}
	return nil
}
