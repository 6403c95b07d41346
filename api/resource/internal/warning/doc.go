// Package warning computes the API warnings for a valid object. There are two types: the warnings
// that Kubernetes has, and lenient ones. A lenient warning is for a rule that Kubernetes enforces
// and an earlier release did not. Breaking it is harmless, so such manifests keep working.
package warning
