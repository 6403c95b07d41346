// Package acmeaccount names the Secrets in kube-system that hold the cluster's ACME accounts, for the issuer and for sheepctl.
package acmeaccount

const (
	// Prefix begins the name of each Secret.
	Prefix = "acme-account-"
	// Key names the entry with the account's private key, in PEM.
	Key = "key.pem"
)
