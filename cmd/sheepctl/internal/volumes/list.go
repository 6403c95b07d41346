package volumes

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/dustin/go-humanize"
	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/util/duration"

	"github.com/shepherd-project/shepherd/api/base/input"
	"github.com/shepherd-project/shepherd/api/resource"
	"github.com/shepherd-project/shepherd/api/volume/replica"
	"github.com/shepherd-project/shepherd/cluster/health/findings"
	"github.com/shepherd-project/shepherd/cmd/internal/screen"
)

// List prints the claims of a namespace, or for "" all that the user may list. Their usage and backups come from the
// leader's report, which get decodes. `sheepctl doctor` also knows which nodes are down.
func (c *Client) List(ctx context.Context, namespace string, get func(ctx context.Context, path string, into any) error) error {
	claims, err := c.API.PersistentVolumeClaims(namespace).List(ctx, metav1.ListOptions{})
	if apierrors.IsForbidden(err) && namespace == "" {
		namespace = c.Namespace
		claims, err = c.API.PersistentVolumeClaims(namespace).List(ctx, metav1.ListOptions{})
	}
	if err != nil {
		return err
	}
	volumes, err := c.API.PersistentVolumes().List(ctx, metav1.ListOptions{})
	if apierrors.IsForbidden(err) { // a tenant sees no copies
		volumes, err = &corev1.PersistentVolumeList{}, nil
	}
	if err != nil {
		return err
	}
	var report findings.Report
	if err := get(ctx, findings.Path+"?fresh=true", &report); err != nil {
		fmt.Fprintln(c.Progress, "Warning: the usage and the backups are unknown:", err)
	}
	rows, err := listRows(namespace, claims.Items, volumes.Items, &report)
	if err != nil {
		return err
	}
	kept := slices.DeleteFunc(report.Kept, func(k findings.KeptVolume) bool { return namespace != "" && k.Namespace != namespace })
	if len(rows)+len(kept) == 0 {
		_, err := fmt.Fprintln(c.Progress, "No claims found.")
		return err
	}
	if len(rows) > 0 {
		if err := c.printRows(rows); err != nil {
			return err
		}
	}
	return c.printKept(kept, len(rows) > 0)
}

// printKept lists the data of deleted claims. follows says that another table stands above.
func (c *Client) printKept(kept []findings.KeptVolume, follows bool) error {
	if len(kept) == 0 {
		return nil
	}
	table := screen.NewColumns(c.Out, 3)
	if follows {
		table.Row()
	}
	table.Row("DELETED CLAIM", "SIZE", "NODE", "KEPT UNTIL", "TO GET IT BACK")
	for _, k := range kept {
		until := k.Until.UTC().Format(time.RFC3339)
		table.Row(k.Namespace+"/"+k.Claim, input.FormatSize(k.Size), cmp.Or(k.Node, "<none>"), until, k.Remedy)
	}
	return table.Flush()
}

// listRow has the cells of one claim. Empty ones are unknown.
type listRow struct{ claim, size, node, class, used, backup, copies, compared string }

// listRows also has the replicated volumes that have no claim, because their copies take space and ports.
func listRows(
	namespace string, claims []corev1.PersistentVolumeClaim, volumes []corev1.PersistentVolume, report *findings.Report,
) (rows []listRow, err error) {
	unclaimed := map[string]*corev1.PersistentVolume{}
	for i := range volumes {
		unclaimed[volumes[i].Name] = &volumes[i]
	}
	reported := map[string]findings.Claim{}
	for _, claim := range report.Claims {
		reported[claim.Namespace+"/"+claim.Name] = claim
	}
	for i := range claims {
		claim := &claims[i]
		row := listRow{claim: claim.Namespace + "/" + claim.Name, class: cmp.Or(resource.ClassOfClaim(claim), "<none>")}
		row.size = claim.Spec.Resources.Requests.Storage().String()
		if known, found := reported[row.claim]; found {
			row.addReport(known, report.Time)
		}
		if claim.Status.Phase != corev1.ClaimBound {
			row.used = string(claim.Status.Phase)
		}
		if err := row.addVolume(unclaimed[claim.Spec.VolumeName]); err != nil {
			return nil, err
		}
		delete(unclaimed, claim.Spec.VolumeName)
		rows = append(rows, row)
	}
	for _, v := range unclaimed {
		row := listRow{claim: replica.ClaimOf(v), class: v.Spec.StorageClassName, used: string(v.Status.Phase), backup: "-"}
		inNamespace := namespace == "" || strings.HasPrefix(row.claim, namespace+"/")
		if !replica.Is(v) || !inNamespace {
			continue
		}
		if err := row.addVolume(v); err != nil {
			return nil, err
		}
		rows = append(rows, row)
	}
	slices.SortStableFunc(rows, func(a, b listRow) int { return cmp.Compare(a.claim, b.claim) })
	return rows, nil
}

func (row *listRow) addReport(claim findings.Claim, now time.Time) {
	row.node, row.backup = claim.Node, "none"
	if claim.LeftOut {
		row.backup = "left out"
	} else if !claim.LastBackup.IsZero() {
		row.backup = duration.HumanDuration(max(now.Sub(claim.LastBackup), 0)) + " ago"
	}
	if fill := claim.Bytes; fill != nil {
		row.used = fmt.Sprintf("%s (%d%%)", humanize.IBytes(uint64(fill.Used)), 100*fill.Used/max(fill.Capacity, 1))
	}
}

// addVolume takes nil if the volume is unknown.
func (row *listRow) addVolume(v *corev1.PersistentVolume) error {
	if v == nil {
		return nil
	}
	row.size = v.Spec.Capacity.Storage().String()
	if !replica.Is(v) {
		row.node = cmp.Or(resource.NodeOfVolume(v), row.node)
		return nil
	}
	r, err := replica.Of(v)
	if err != nil {
		return err
	}
	row.node = r.Primary
	row.copies = describe(&r.Copies[0]) + ", " + describe(&r.Copies[1])
	row.compared = "never"
	if r.Differing > 0 {
		row.compared = input.FormatSize(r.Differing) + " differ"
	} else if !r.Compared.IsZero() {
		row.compared = r.Compared.Format(time.RFC3339)
	}
	return nil
}

func describe(c *replica.Copy) string {
	switch text := fmt.Sprintf("%s: %s", c.Node, c.State); {
	case c.Problem != "":
		return text + " (fails)"
	case c.State == replica.Syncing:
		return fmt.Sprintf("%s %d%%", text, c.Percent)
	default:
		return text
	}
}

// printRows has the columns for copies only if a volume has some.
func (c *Client) printRows(rows []listRow) error {
	hasCopies := slices.ContainsFunc(rows, func(row listRow) bool { return row.copies != "" })
	header := listRow{"CLAIM", "SIZE", "NODE", "CLASS", "USED", "BACKUP", "COPIES", "COMPARED"}
	table := screen.NewColumns(c.Out, 3)
	for _, row := range slices.Insert(rows, 0, header) {
		cells := []string{row.claim, row.size, cmp.Or(row.node, "<none>"), row.class, cmp.Or(row.used, "unknown"), cmp.Or(row.backup, "unknown")}
		if hasCopies {
			cells = append(cells, cmp.Or(row.copies, "-"), cmp.Or(row.compared, "-"))
		}
		table.Row(cells...)
	}
	return table.Flush()
}
