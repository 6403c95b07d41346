// Package volumespec defaults and validates the parts that pods, PersistentVolumeClaims and
// PersistentVolumes share: claim specs, data sources and volume sources.
package volumespec
