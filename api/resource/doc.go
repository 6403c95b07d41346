// Package resource is everything the API knows about its kinds: names,
// defaults, preparation, validation, field selectors, table columns and
// subresources, one file per kind, and the codecs between typed objects and
// the bytes of the store.
//
// # Kinds
//
// All lists the kinds; ByResource, ByGroupResource, ByKind and ForObject find
// one. These are the built-in kinds. Decoder.Kinds adds those of a view's CRDs,
// whose objects have the Go type Custom. Kinds are immutable and safe for
// concurrent use.
//
// Served adds the kinds that show the same objects in the form of another API group:
// see Show. They are for clients; the store and the controllers know All.
//
// # The order of a write
//
// A create is: decode, Default, SetCreated, PrepareForCreate, admission,
// Validate, CreateOp. An update is: decode, Default, PrepareForUpdate (or
// PrepareForStatusUpdate), ValidateUpdate (or ValidateStatusUpdate), UpdateOp.
// Warnings are for what was valid.
// Functions that take a new and an old object may change the new one only.
//
// # Nothing is accepted and ignored
//
// The table effects says for every field below a spec whether it is honoured,
// moot, ignored with a warning, or refused, and why. Who makes a field work
// changes its line there. New rules may refuse what is stored already:
// ValidateUpdate tolerates what the stored version has as well.
//
// # Bytes
//
// Encode writes the protobuf envelope of Kubernetes without resourceVersion;
// equal objects give equal bytes. Decode and Decoder read it back and set the
// resourceVersion from the object's revision. What a Decoder returns is shared
// and read-only.
package resource
