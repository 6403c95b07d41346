// Package podusage computes the resources that a pod uses of its node and of a ResourceQuota,
// including during an in-place resize.
package podusage
