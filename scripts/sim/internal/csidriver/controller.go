package csidriver

import (
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"net/http"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"

	"github.com/shepherd-project/shepherd/scripts/sim/internal/flaky"
)

const (
	controllerLatency = 200 * time.Millisecond
	// The controller looks for changes every pollInterval, and otherwise makes a pass every resyncInterval.
	pollInterval, retryInterval, resyncInterval = 100 * time.Millisecond, 500 * time.Millisecond, 30 * time.Second

	claimsPath      = "/api/v1/persistentvolumeclaims"
	volumesPath     = "/api/v1/persistentvolumes"
	attachmentsPath = "/apis/storage.k8s.io/v1/volumeattachments"
	finalizer       = "external-attacher/attaching-csi-test"
)

// Controller follows the API protocol of the Kubernetes CSI sidecars for both drivers. Unlike them, it
// does not wait for a detach before it deletes a Released volume.
type Controller struct {
	Storage *Storage
	Gate    *flaky.Gate
	// Send makes a request at any server, and returns the response's body. A PATCH is a merge patch.
	Send func(method, path, body string) ([]byte, error)
	// Revision stands in for watches. It returns that of the last change of one of the resources.
	Revision func(resources ...string) uint64
}

// Run never returns.
func (c *Controller) Run() {
	var seen uint64
	for due := time.Now(); ; time.Sleep(pollInterval) {
		revision := c.Revision("persistentvolumeclaims", "persistentvolumes", "volumeattachments.storage.k8s.io")
		if revision == seen && time.Until(due) > 0 {
			continue
		}
		seen, due = revision, time.Now().Add(resyncInterval)
		if err := c.pass(); err != nil {
			c.Storage.trace.Logf("csi", "%v", err)
			due = time.Now().Add(retryInterval)
		}
	}
}

func (c *Controller) send(method, path, body string, into any) error {
	text, err := c.Send(method, path, body)
	if err != nil {
		return fmt.Errorf("%s %s: %w", method, path, err)
	}
	return json.Unmarshal(text, into)
}

func (c *Controller) call(what string, effect func() error) error {
	err := c.Gate.Call(controllerLatency, effect)
	c.Storage.trace.Logf("csi", "%s: %v", what, err)
	return err
}

func (c *Controller) pass() error {
	var claims corev1.PersistentVolumeClaimList
	var volumes corev1.PersistentVolumeList
	var attachments storagev1.VolumeAttachmentList
	for _, list := range []struct {
		path string
		into any
	}{{claimsPath, &claims}, {volumesPath, &volumes}, {attachmentsPath, &attachments}} {
		if err := c.send(http.MethodGet, list.path, "", list.into); err != nil {
			return err
		}
	}
	if c.Storage.outdated {
		c.adopt(volumes.Items, attachments.Items)
	}
	var errs []error
	for i := range attachments.Items {
		errs = append(errs, c.syncAttachment(&attachments.Items[i]))
	}
	listed, claimed := map[string]bool{}, map[string]bool{}
	for i, pv := range volumes.Items {
		listed[pv.Name], errs = true, append(errs, c.syncVolume(&volumes.Items[i]))
	}
	for i := range claims.Items {
		claim := &claims.Items[i]
		if claimed[handleOf(claim)] = true; !listed[handleOf(claim)] {
			errs = append(errs, c.provision(claim))
		}
	}
	for _, handle := range slices.Sorted(maps.Keys(c.Storage.volumes)) {
		if !c.Storage.volumes[handle].listed && !claimed[handle] { // the claim went before there was a PersistentVolume
			errs = append(errs, c.delete(handle))
		}
	}
	return errors.Join(errs...)
}

func handleOf(claim *corev1.PersistentVolumeClaim) string { return "pvc-" + string(claim.UID) }

func (c *Controller) provision(claim *corev1.PersistentVolumeClaim) error {
	driver, handle := claim.Annotations["volume.kubernetes.io/storage-provisioner"], handleOf(claim)
	if driver != Attaching && driver != Direct || claim.Spec.VolumeName != "" || claim.DeletionTimestamp != nil {
		return nil
	}
	if err := c.call("create "+handle, func() error { c.Storage.create(handle, driver); return nil }); err != nil {
		return err
	}
	return c.send(http.MethodPost, volumesPath, fmt.Sprintf(`{"metadata":{"name":%[1]q,"annotations":{"pv.kubernetes.io/provisioned-by":%[2]q}},
		"spec":{"csi":{"volumeHandle":%[1]q,"driver":%[2]q},"storageClassName":%[3]q,"capacity":{"storage":%[4]q},"accessModes":[%[5]q],
		"persistentVolumeReclaimPolicy":"Delete","claimRef":{"apiVersion":"v1","kind":"PersistentVolumeClaim","namespace":%[6]q,"name":%[7]q,"uid":%[8]q}}}`,
		handle, driver, *claim.Spec.StorageClassName, claim.Spec.Resources.Requests.Storage(), claim.Spec.AccessModes[0], claim.Namespace, claim.Name, claim.UID), new(any))
}

func (c *Controller) syncVolume(pv *corev1.PersistentVolume) error {
	if v := c.Storage.volumes[pv.Name]; v != nil {
		v.listed = true
	}
	if pv.Spec.CSI == nil || pv.Status.Phase != corev1.VolumeReleased || pv.DeletionTimestamp != nil {
		return nil
	}
	if err := c.delete(pv.Name); err != nil {
		return err
	}
	return c.send(http.MethodDelete, volumesPath+"/"+pv.Name, fmt.Sprintf(`{"preconditions":{"uid":%q}}`, pv.UID), new(any))
}

func (c *Controller) delete(handle string) error {
	return c.call("delete "+handle, func() error { c.Storage.delete(handle); return nil })
}

// syncAttachment holds the finalizer from before the attach until after the detach.
func (c *Controller) syncAttachment(a *storagev1.VolumeAttachment) error {
	handle, node, held := *a.Spec.Source.PersistentVolumeName, a.Spec.NodeName, slices.Contains(a.Finalizers, finalizer)
	patch := func(subresource, format string) error {
		return c.send(http.MethodPatch, attachmentsPath+"/"+a.Name+subresource, fmt.Sprintf(format, a.ResourceVersion), a)
	}
	switch deleted := a.DeletionTimestamp != nil; {
	case deleted && held:
		if err := c.call("detach "+handle+" from "+node, func() error { c.Storage.detach(handle, node); return nil }); err != nil {
			return err
		}
		return patch("", `{"metadata":{"resourceVersion":%q,"finalizers":null}}`)
	case deleted, a.Status.Attached, a.Spec.Attacher != Attaching:
		return nil
	case !held:
		if err := patch("", `{"metadata":{"resourceVersion":%q,"finalizers":["`+finalizer+`"]}}`); err != nil {
			return err
		}
	}
	if err := c.call("attach "+handle+" to "+node, func() error { return c.Storage.attach(handle, node) }); err != nil {
		return err
	}
	return patch("/status", `{"metadata":{"resourceVersion":%q},"status":{"attached":true}}`)
}

// adopt is the operator who makes the storage system match a restored backup.
func (c *Controller) adopt(volumes []corev1.PersistentVolume, attachments []storagev1.VolumeAttachment) {
	s := c.Storage
	clear(s.volumes)
	for _, pv := range volumes {
		if pv.Spec.CSI != nil {
			s.create(pv.Name, pv.Spec.CSI.Driver)
		}
	}
	for _, a := range attachments {
		if a.Status.Attached {
			s.create(*a.Spec.Source.PersistentVolumeName, Attaching).attached[a.Spec.NodeName] = true
		}
	}
	s.outdated = false
}
