// Package resource defines the kinds of the API: names, defaults, preparation, validation, field
// selectors, table columns and subresources. It also has the codec between typed objects and the
// bytes of the store, and the built-in admission that reads other objects.
//
// # Layout
//
// Each kind has a file of its name, such as job.go, and a large kind has more files with that
// prefix. The kind*, registry*, codec* and decoder* files serve all kinds, and custom* serves the
// objects of CRDs. The packages in internal hold what several kinds share. They depend neither on
// Kind nor on the store.
//
// # Kinds
//
// All lists the built-in kinds that are stored; ByResource, ByGroupResource, ByKind and ForObject
// find one. Decoder.Kinds adds those of a view's CRDs, whose objects have the Go type Custom. Kinds
// are immutable and safe for concurrent use.
//
// Served adds the kinds that serve the same objects in another API group or version: see Show. They
// are for clients; the store and the controllers use All.
//
// # The order of a write
//
// A create is: decode, Default, SetCreated, PrepareForCreate, admission, Validate, CreateOp. An
// update is: decode, Default, PrepareForUpdate (or PrepareForStatusUpdate), ValidateUpdate (or
// ValidateStatusUpdate), UpdateOp. Warnings are computed for valid objects only. Functions that take
// a new and an old object may change only the new one.
//
// # Nothing is accepted and ignored
//
// The table in internal/fieldsupport classifies every field below a spec as supported, a no-op,
// ignored with a warning, or rejected. A new rule may reject objects that are already stored, so
// ValidateUpdate ratchets: it tolerates the errors that the stored version also has.
//
// # Bytes
//
// Encode writes the protobuf envelope of Kubernetes without resourceVersion; equal objects give
// equal bytes. Decode and Decoder read it back and set the resourceVersion from the object's
// revision. What a Decoder returns is shared and read-only.
package resource
