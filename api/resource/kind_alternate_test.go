package resource

import (
	"bytes"
	"testing"

	apiresource "k8s.io/apimachinery/pkg/api/resource"
	"sigs.k8s.io/randfill"
)

// TestViewsLoseNothing checks that a round trip through an alternate version stores the same object.
func TestViewsLoseNothing(t *testing.T) {
	fill := randfill.NewWithSeed(1).NilChance(0.2).NumElements(1, 3).Funcs(
		func(q *apiresource.Quantity, c randfill.Continue) {
			*q = *apiresource.NewMilliQuantity(c.Int63(), apiresource.DecimalSI)
		})
	for _, view := range alternateVersions {
		t.Run(view.GVR().String(), func(t *testing.T) {
			for range 200 {
				obj := view.alternate.storage.New().(object)
				fill.Fill(obj)
				obj.SetName("e")
				obj.SetNamespace("default")
				obj.SetUID("u")
				obj.SetSelfLink("")
				obj.SetManagedFields(nil)
				view.alternate.storage.Default(obj)
				before := stored(t, obj, 7)
				converted, err := view.Show(before)
				if err != nil {
					t.Fatal(err)
				}
				if converted.Key == before.Key || before.Key.Resource != view.GroupResource() {
					t.Fatalf("caches cannot tell %v from %v", converted.Key, before.Key)
				}
				back, err := Decode(converted)
				if err != nil {
					t.Fatal(err)
				}
				after, err := UpdateOp(back)
				if err != nil {
					t.Fatal(err)
				}
				if after.Key != before.Key || !bytes.Equal(after.Data, before.Data) {
					t.Fatalf("%v became %v", obj, back)
				}
			}
		})
	}
}
