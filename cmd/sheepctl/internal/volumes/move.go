package volumes

import (
	"context"
	"crypto/rand"
	"encoding/json"
	"errors"
	"fmt"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/client-go/util/retry"

	"github.com/shepherd-project/shepherd/api/resource"
	"github.com/shepherd-project/shepherd/api/volume/replica"
	"github.com/shepherd-project/shepherd/api/volume/volumebackup"
	"github.com/shepherd-project/shepherd/api/volume/volumemove"
	"github.com/shepherd-project/shepherd/cmd/sheepctl/internal/poll"
)

// requestTimeout is how long a request may stay unread while the servers respond.
const requestTimeout = 30 * time.Second

// stallTimeout is how long `volume move` follows a move that does not advance. It outlasts the move's own timeouts
// for the plan and for a lost target.
const stallTimeout = 11 * time.Minute

// MoveError is returned for a move that the leader has refused or given up. The claim keeps its volume.
type MoveError struct {
	Claim string
	Move  *volumemove.Move
}

func (e *MoveError) Error() string {
	return fmt.Sprintf("claim %s stays on node %s: %s", e.Claim, e.Move.From, e.Move.Error)
}

// Move has the leader move a local claim to a node, together with the other local claims of its pods, and waits for
// the pods' start. It follows a move to that node which is in flight already.
func (c *Client) Move(ctx context.Context, name, node string, dryRun bool) error {
	claim, _, err := c.find(ctx, name)
	if err != nil {
		return err
	}
	limited := *c
	limited.Timeout = stallTimeout
	move, err := limited.move(ctx, name, volumemove.Request{ID: newRequestID(), Node: node, DryRun: dryRun})
	switch {
	case errors.Is(err, ErrStalled):
		return fmt.Errorf("%w. The move continues: repeat the command to wait again, "+
			"or run `sheepctl volume move %s/%s --cancel`", err, claim.Namespace, claim.Name)
	case err != nil:
		return err
	case move == nil:
		fmt.Fprintf(c.Out, "Claim %s/%s is on node %s already.\n", claim.Namespace, claim.Name, node)
		if dryRun {
			return nil
		}
		move = &volumemove.Move{To: node, Namespace: claim.Namespace, Volumes: []volumemove.Pair{{Claim: claim.Name}}}
	case dryRun:
		fmt.Fprint(c.Out, describePlan(move))
		return c.forgetPlan(ctx, move)
	default:
		fmt.Fprint(c.Out, describeResult(move))
	}
	return c.awaitPods(ctx, move)
}

// MoveToSuccessor is Move for `cluster replace`; see volumemove.ReplacementPrefix. It does not wait for the pods.
// It cancels a move that stalls, which would otherwise stop pods after the command's end.
func (c *Client) MoveToSuccessor(ctx context.Context, name, node string) error {
	_, err := c.move(ctx, name, volumemove.Request{ID: volumemove.ReplacementPrefix + newRequestID(), Node: node})
	if !errors.Is(err, ErrStalled) {
		return err
	}
	limited, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	if errCancel := c.CancelMove(limited, name); errCancel != nil {
		return fmt.Errorf("%w. The move is not canceled: %w", err, errCancel)
	}
	return fmt.Errorf("%w. The move is canceled", err)
}

// move returns the record of a move that has succeeded, or nil if the claim is on the node already.
func (c *Client) move(ctx context.Context, name string, r volumemove.Request) (*volumemove.Move, error) {
	_, source, err := c.find(ctx, name)
	if err != nil {
		return nil, err
	}
	claim := replica.ClaimOf(source)
	if err := checkMovable(source); err != nil {
		return nil, fmt.Errorf("claim %s %w", claim, err)
	}
	move := volumemove.Of(source)
	if !move.InFlight() {
		if resource.NodeOfVolume(source) == r.Node {
			return nil, nil
		}
		if move, err = c.request(ctx, source, r); err != nil {
			return nil, err
		}
	}
	if move.To != r.Node || move.DryRun != r.DryRun {
		return nil, inFlightError(move)
	}
	move, err = c.followMove(ctx, source.Name, move)
	if err == nil && move.Phase == volumemove.Failed {
		return nil, &MoveError{claim, move}
	}
	return move, err
}

// inFlightError refuses an operation that must not overlap with a move.
func inFlightError(move *volumemove.Move) error {
	return fmt.Errorf("claim %s/%s has a move to node %s in flight: "+
		"wait for it, or run `sheepctl volume move %[1]s/%[2]s --cancel`", move.Namespace, move.Volumes[0].Claim, move.To)
}

// CheckDeparture refuses to take a node out of a move, a restore or a conversion, which would change what the plan has said
// about its data. A replacement continues the moves from its node.
func CheckDeparture(node string, replacing bool, all []corev1.PersistentVolume) error {
	for i := range all {
		v := &all[i]
		switch move := volumemove.Of(v); {
		case resource.NodeOfVolume(v) != node:
		case move.InFlight() && (move.To == node || !replacing):
			return inFlightError(move)
		case v.Spec.ClaimRef != nil && strings.HasSuffix(v.Spec.ClaimRef.Name, volumebackup.RestoringSuffix):
			return fmt.Errorf("node %s is filling volume %s from a backup: wait for that, or run `sheepctl delete pv %[2]s`", node, v.Name)
		case v.Annotations[replica.AnnotationConvert] != "":
			return fmt.Errorf("claim %s is being copied into a replicated volume: wait for that", replica.ClaimOf(v))
		}
	}
	return nil
}

// Adopt has the leader give a directory to the claim of a volume, for a restore. Nothing is copied or erased.
func (c *Client) Adopt(ctx context.Context, source *corev1.PersistentVolume, d volumemove.Directory) error {
	r := d.Adoption(volumemove.RestorePrefix + newRequestID())
	if err := c.annotate(ctx, source, r.String()); err != nil {
		return err
	}
	return c.awaitAdoption(ctx, source, r, d.Place)
}

// Hold has the leader take a claim from its volume, and give it one without a directory, on which its pods wait.
func (c *Client) Hold(ctx context.Context, source *corev1.PersistentVolume, on volumemove.Place, choice *volumemove.Choice) error {
	wait := volumemove.Wait{
		Reason: volumemove.WaitRequested | volumemove.WaitChoice, Choice: choice,
		Request: volumemove.Request{ID: newRequestID(), Node: on.Node, Adopt: on.Volume},
	}
	if err := c.patchMetadata(ctx, source.Name, map[string]any{"uid": source.UID, "annotations": wait.Begin(source)}); err != nil {
		return err
	}
	return c.awaitAdoption(ctx, source, wait.StoredRequest(), on)
}

func (c *Client) awaitAdoption(
	ctx context.Context, source *corev1.PersistentVolume, r volumemove.Request, directory volumemove.Place,
) error {
	claim := replica.ClaimOf(source)
	return c.await(ctx, func() (string, error) {
		_, v, err := c.find(ctx, claim)
		switch move := volumemove.Of(v); {
		case err != nil || resource.PlaceOf(v) == directory:
			return "", err
		case move != nil && move.Request == r.ID:
			return "", &MoveError{claim, move}
		case v.Annotations[volumemove.AnnotationRequest] == "" && v.Status.Phase == corev1.VolumeBound:
			return "", fmt.Errorf("the request was dropped: see `sheepctl describe pv %s`", v.Name)
		}
		return "waiting for the leader", nil
	})
}

// CancelMove ends the move of a claim, which then keeps its volume.
func (c *Client) CancelMove(ctx context.Context, name string) error {
	_, source, err := c.find(ctx, name)
	if err != nil {
		return err
	}
	claim := replica.ClaimOf(source)
	if !volumemove.Of(source).InFlight() && source.Annotations[volumemove.AnnotationRequest] == "" {
		return fmt.Errorf("claim %s has no move in flight. It is on %s", claim, placeOf(source))
	}
	if err := c.annotate(ctx, source, volumemove.Request{ID: newRequestID(), Cancel: true}.String()); err != nil {
		return err
	}
	err = c.await(ctx, func() (string, error) {
		now, err := c.API.PersistentVolumes().Get(ctx, source.Name, metav1.GetOptions{})
		if err != nil {
			return "", err
		}
		source = now
		if source.Annotations[volumemove.AnnotationRequest] != "" {
			return "waiting for the leader", nil
		}
		return "", nil
	})
	if err != nil {
		return err
	}
	if volumemove.IsOriginal(source) {
		return fmt.Errorf("it is too late: claim %s has moved to node %s. "+
			"To undo that, run `sheepctl volume move %[1]s %[3]s`",
			claim, volumemove.Of(source).To, resource.NodeOfVolume(source))
	}
	_, err = fmt.Fprintf(c.Out, "The move is canceled. Claim %s stays on %s.\n", claim, placeOf(source))
	return err
}

func newRequestID() string { return strings.ToLower(rand.Text()) }

func placeOf(v *corev1.PersistentVolume) string {
	if resource.IsLocalData(v) {
		return "node " + resource.NodeOfVolume(v)
	}
	return "volume " + v.Name
}

func checkMovable(v *corev1.PersistentVolume) error {
	switch {
	case resource.IsLocalData(v):
		return nil
	case replica.Is(v):
		return errors.New("has a replicated volume: " +
			"move its secondary copy with `sheepctl volume rebuild CLAIM --node NODE`")
	case v.Spec.Local != nil || v.Spec.HostPath != nil:
		return fmt.Errorf("has the volume %s, whose path an administrator has chosen. "+
			"Only volumes of the class local can be moved: "+
			"copy its data into such a claim with a pod that mounts both", v.Name)
	}
	return fmt.Errorf("has the volume %s, which is not of the class local: "+
		"its storage system decides where it can be used", v.Name)
}

// annotate sets a volume's request, or removes it if the value is nil.
func (c *Client) annotate(ctx context.Context, v *corev1.PersistentVolume, request any) error {
	return c.patchMetadata(ctx, v.Name, map[string]any{
		"uid": v.UID, "annotations": map[string]any{volumemove.AnnotationRequest: request},
	})
}

func (c *Client) patchMetadata(ctx context.Context, volume string, metadata map[string]any) error {
	patch, err := json.Marshal(map[string]any{"metadata": metadata})
	if err == nil {
		_, err = c.API.PersistentVolumes().Patch(ctx, volume, types.MergePatchType, patch, metav1.PatchOptions{})
	}
	return err
}

// request returns the move that the leader makes of a request, or another client's that was first.
func (c *Client) request(
	ctx context.Context, source *corev1.PersistentVolume, r volumemove.Request,
) (*volumemove.Move, error) {
	if _, err := volumemove.ParseRequest(r.String()); err != nil {
		return nil, err
	}
	if err := c.annotate(ctx, source, r.String()); err != nil {
		return nil, err
	}
	var move *volumemove.Move
	unread, checked := time.Duration(0), time.Now()
	err := c.await(ctx, func() (string, error) {
		v, err := c.API.PersistentVolumes().Get(ctx, source.Name, metav1.GetOptions{})
		if err != nil {
			return "", err
		}
		move = volumemove.Of(v)
		unread += min(time.Since(checked), poll.MaxPause) // an outage of the servers does not count
		checked = time.Now()
		switch {
		case move != nil && move.Request == r.ID, move.InFlight():
			return "", nil
		case v.Annotations[volumemove.AnnotationRequest] == "":
			return "", fmt.Errorf("the request was canceled or dropped: see `sheepctl describe pv %s`", v.Name)
		case unread > requestTimeout: // it must not take effect after a later upgrade
			return "", errors.Join(errors.New("the leader does not read the request, so it is withdrawn. "+
				"If the servers are older than sheepctl, run `sheepctl cluster upgrade`"), c.annotate(ctx, v, nil))
		}
		return "planning the move", nil
	})
	return move, err
}

// followMove prints the progress of a move, and returns its last record.
func (c *Client) followMove(ctx context.Context, volume string, move *volumemove.Move) (*volumemove.Move, error) {
	id := move.ID
	announced := move.DryRun
	err := c.await(ctx, func() (string, error) {
		v, err := c.API.PersistentVolumes().Get(ctx, volume, metav1.GetOptions{})
		if err != nil {
			return "", err
		}
		if move = volumemove.Of(v); move == nil || move.ID != id {
			return "", fmt.Errorf("the move has ended, and its record is gone: see `sheepctl describe pv %s`", volume)
		}
		if !announced && move.Phase != volumemove.Planning && move.Phase != volumemove.Failed {
			announced = true
			fmt.Fprint(c.Out, describePlan(move))
			if move.InFlight() {
				fmt.Fprintln(c.Progress, "The move continues if this command is interrupted. "+
					"To end it, run: sheepctl volume move "+replica.ClaimOf(v)+" --cancel")
			}
		}
		return describeProgress(move, move.ReportOn(v)), nil
	})
	return move, err
}

// forgetPlan removes the record of a dry run from its volumes, unless another move has replaced it.
func (c *Client) forgetPlan(ctx context.Context, move *volumemove.Move) error {
	for _, pair := range move.Volumes {
		err := retry.RetryOnConflict(retry.DefaultBackoff, func() error {
			v, err := c.API.PersistentVolumes().Get(ctx, pair.Source, metav1.GetOptions{})
			if now := volumemove.Of(v); err != nil || now == nil || now.ID != move.ID {
				return err
			}
			return c.patchMetadata(ctx, v.Name, map[string]any{
				"resourceVersion": v.ResourceVersion, "annotations": map[string]any{volumemove.AnnotationMove: nil},
			})
		})
		if err != nil {
			return fmt.Errorf("remove the record of the dry run from volume %s: %w", pair.Source, err)
		}
	}
	return nil
}
