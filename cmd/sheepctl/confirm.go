package main

import (
	"crypto/rand"
	"errors"
	"fmt"
	"slices"

	"github.com/spf13/cobra"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/cli-runtime/pkg/genericiooptions"
	"k8s.io/client-go/kubernetes"

	"github.com/shepherd-project/shepherd/api/wire"
	"github.com/shepherd-project/shepherd/cmd/sheepctl/internal/apiclient"
	"github.com/shepherd-project/shepherd/cmd/sheepctl/internal/pending"
	"github.com/shepherd-project/shepherd/cmd/sheepctl/internal/survey"
)

func newConfirmRestoreCommand(c *apiclient.Client, streams genericiooptions.IOStreams) *cobra.Command {
	return &cobra.Command{
		Use:   "confirm-restore [NODE...]",
		Short: "After a restore, a recovery or a rollback, let agents kill pods that the cluster does not know",
		Long: "After a restore or a recovery, agents keep every pod that the cluster does not know: it may have been\n" +
			"created after the backup was made. Once you have checked the restored state, this command lets the named\n" +
			"nodes, or all of them, kill such pods. It is idempotent.\n\n" +
			"It also lets the cluster use what it shares with its original: backup targets, the ACME account,\n" +
			"CSI volumes and VIPs. The backup's Jobs go on. CronJobs skip the times that have passed, and the command\n" +
			"lists those. A rehearsal cannot be confirmed.\n\n" +
			"After the servers' data was rolled back to an older copy, nodes report the condition ClusterRolledBack\n" +
			"and also start no new pods. This command makes them follow the older state.",
		Example: "  sheepctl cluster confirm-restore\n  sheepctl cluster confirm-restore worker-1 worker-2",
		RunE: func(cmd *cobra.Command, names []string) error {
			config, err := c.Flags.ToRESTConfig()
			if err != nil {
				return err
			}
			client, err := kubernetes.NewForConfig(config)
			if err != nil {
				return err
			}
			nodes := client.CoreV1().Nodes()
			list, err := nodes.List(cmd.Context(), metav1.ListOptions{})
			if err != nil {
				return err
			}
			epoch, err := pending.Epoch(list)
			if err != nil {
				return err
			}
			original, err := survey.RehearsalOf(cmd.Context(), client.CoreV1())
			if err != nil {
				return err
			}
			if original != "" {
				return fmt.Errorf("this cluster is a rehearsal of cluster %s, and can never be confirmed. For a real restore, run `sheepctl cluster restore` without --rehearse", original)
			}
			rolledBack := slices.ContainsFunc(list.Items, pending.RolledBack)
			if epoch == 0 && !rolledBack {
				return errors.New("this cluster was never restored or recovered, and no node reports a rollback: there is nothing to confirm")
			}
			if len(names) == 0 {
				for _, n := range list.Items {
					names = append(names, n.Name)
				}
			}
			patch := fmt.Appendf(nil, `{"metadata":{"annotations":{%q:"%d"}}}`, wire.AnnotationRestoreEpoch, epoch)
			done := fmt.Sprintf("confirmed in restore epoch %d", epoch)
			if rolledBack { // also for the nodes that have not noticed it yet
				patch = fmt.Appendf(nil, `{"metadata":{"annotations":{%q:"%d",%q:%q}}}`, wire.AnnotationRestoreEpoch, epoch, wire.AnnotationRollback, rand.Text())
				done = "rollback confirmed"
			}
			cronJobs, err := client.BatchV1().CronJobs("").List(cmd.Context(), metav1.ListOptions{}) // before any of them runs again
			if err != nil {
				return err
			}
			var failed []error
			for _, name := range names {
				if _, err := nodes.Patch(cmd.Context(), name, types.MergePatchType, patch, metav1.PatchOptions{}); err != nil {
					failed = append(failed, fmt.Errorf("node %s: %w", name, err))
					continue
				}
				fmt.Fprintf(streams.Out, "node/%s %s\n", name, done)
			}
			if len(names) == 0 {
				fmt.Fprintln(streams.Out, "there are no nodes")
			}
			nodeConfirmed := len(failed) < len(names)
			if epoch > 0 && (nodeConfirmed || len(names) == 0) {
				_, err := client.CoreV1().Namespaces().Patch(cmd.Context(), metav1.NamespaceSystem, types.MergePatchType, patch, metav1.PatchOptions{})
				if err != nil && !nodeConfirmed { // a Node confirms the cluster too, a few seconds later
					return fmt.Errorf("confirm the cluster: %w", err)
				}
				fmt.Fprintln(streams.Out, "the cluster is confirmed")
				for _, line := range pending.SkippedRuns(cronJobs.Items) {
					fmt.Fprintln(streams.Out, line)
				}
			}
			return errors.Join(failed...)
		},
	}
}
