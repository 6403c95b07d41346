package imported

// StepRestore gives a namespace the images that it, or its predecessor, had in a backup. It takes a Restoration, and
// moves no layer. A digest alone must give a tenant nothing, so the step also needs the permission to import on nodes.
const StepRestore = "restore"

// Restoration is a part of a saved Catalog.
type Restoration struct {
	// Catalog has the UID of the saved namespace. If the cluster still keeps the catalog of that namespace, the
	// restored namespace gets all of that too.
	Catalog
	// MoveTags lets Items take the tags that have another build by now.
	MoveTags bool `json:"moveTags,omitempty"`
}

// Restore adds the items that the catalog lacks.
func (c *Catalog) Restore(r Restoration) {
	for _, item := range r.Items {
		present, found := c.Find(item.Name())
		switch {
		case item.Tag == "":
			c.Add(item)
		case !found, r.MoveTags && present.Digest != item.Digest:
			c.SetTag(item)
		}
	}
}
