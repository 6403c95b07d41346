package main

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/kubernetes"

	"github.com/shepherd-project/shepherd/cluster/join"
	"github.com/shepherd-project/shepherd/cmd/sheepctl/internal/grant"
)

// oldCAFiles is for a CA whose certificate has the path length 0.
const oldCAFiles = `This CA is from v0.10.0 or earlier. From step 2 on, programs outside the cluster that use Go or GnuTLS, such as kubectl,
Helm and Vault, refuse the servers until they have the new CA file. Pods go on working. These files will need the new CA:
- Other administrators' copies of admin.kubeconfig, and the kubeconfigs for single sign-on.
- Each ca.crt that you have given to another service.`

// saveNewCA ends each advice about a CA file.
const saveNewCA = `sheepctl config view --raw --minify --flatten -o 'jsonpath={..certificate-authority-data}' | base64 -d >ca.crt`

// liveGrants leaves out those that have ended.
func (r *caRotation) liveGrants(ctx context.Context, client kubernetes.Interface) ([]grant.Grant, error) {
	grants, err := (&grant.Manager{Client: client, Warnings: r.ErrOut}).List(ctx)
	return slices.DeleteFunc(grants, func(g grant.Grant) bool { return g.Status == "Expired" || g.Status == "Revoked" }), err
}

// listOldCAFiles names the copies of the CA file that the cluster knows of.
func (r *caRotation) listOldCAFiles(ctx context.Context, client kubernetes.Interface) error {
	grants, err := r.liveGrants(ctx, client)
	if err != nil {
		return fmt.Errorf("list the access grants: %w", err)
	}
	tokens, err := client.CoreV1().Secrets("").List(ctx, metav1.ListOptions{FieldSelector: "type=" + string(corev1.SecretTypeServiceAccountToken)})
	if err != nil {
		return fmt.Errorf("list the token Secrets: %w", err)
	}
	r.say("%s", oldCAFiles)
	for _, g := range grants {
		r.say("- The kubeconfig of the access grant %s.", g.Name)
	}
	for _, s := range tokens.Items {
		r.say("- Copies of the token Secret %s/%s.", s.Namespace, s.Name)
	}
	r.say("Afterwards, this saves the new CA: %s", saveNewCA)
	return nil
}

// reportClients says which programs go on working.
func (r *caRotation) reportClients(status join.CAStatus) {
	if r.needsBridge {
		r.say("Programs outside the cluster that use Go or GnuTLS need the new CA file now: %s", saveNewCA)
		r.say("Pods, and programs that use Java or OpenSSL, go on working with the old CA file, and trust the old key until they restart.")
	} else {
		r.say("A program that has read the old CA file goes on working, and trusts the old key until it restarts.")
	}
	if pods := status.BridgedPods; len(pods) > 0 {
		r.say("The old CA cannot vouch for the new one, so all pods also trust it as a server's CA until these have restarted: %s",
			strings.Join(pods, ", "))
	}
	if r.now {
		r.say("Pods get 401 from the API until they read their new tokens, which takes up to six minutes.")
	}
}

// reportGrants also proves the new credentials.
func (r *caRotation) reportGrants(ctx context.Context, client kubernetes.Interface) error {
	grants, err := r.liveGrants(ctx, client)
	if err != nil {
		return fmt.Errorf("the CA is replaced, and all access grants must be renewed; see `sheepctl access list`: %w", err)
	}
	if len(grants) > 0 {
		r.say("Renew these access grants, and send the new files:")
	}
	var errs error
	for _, g := range grants {
		r.say("  %s: %s, until %s", g.Name, g.RoleText(), g.Expires.Format(time.DateOnly))
		command, err := (&grant.Manager{Client: client, Warnings: r.ErrOut}).DemandRenewal(ctx, g)
		if err != nil {
			errs = errors.Join(errs, fmt.Errorf("the CA is replaced, but `sheepctl access list` may still show %s as active: %w", g.Name, err))
			continue
		}
		r.say("    %s", command)
	}
	return errs
}
