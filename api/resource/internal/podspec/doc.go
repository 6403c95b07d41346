// Package podspec defaults and validates pods and the pod templates of workloads. Its functions read
// only their arguments. Admission that reads other objects is in package resource.
package podspec
