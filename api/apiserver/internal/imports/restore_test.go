package imports

import (
	"testing"
	"testing/synctest"
	"time"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/shepherd-project/shepherd/api/wire/imported"
	"github.com/shepherd-project/shepherd/fsm"
)

func (l *lab) savedCatalog() imported.Restoration {
	catalog, err := Catalog(l.Decoder, l.Store.View(), "shop")
	l.must(err)
	return imported.Restoration{Catalog: catalog}
}

func (l *lab) restore(r imported.Restoration) error {
	return l.Restore(l.t.Context(), l.Store.View(), "shop", r)
}

func (l *lab) makeAgain(uid types.UID) {
	l.delete(fsm.Key{Resource: "namespaces", Name: "shop"})
	time.Sleep(time.Minute)
	l.put(&corev1.Namespace{ObjectMeta: metav1.ObjectMeta{Name: "shop", UID: uid, CreationTimestamp: metav1.Now()}})
}

func TestImagesSurviveTwoRestoresInARow(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := newLab(t)
		l.must(l.release("v1", "1", false))
		old := l.savedCatalog()
		l.must(l.release("v2", "2", false))
		l.makeAgain("second")
		l.must(l.restore(old))
		l.want("after a restore that knows only the first image", "v1=1 v2=2")

		saved := l.savedCatalog()
		l.makeAgain("third")
		l.must(l.restore(saved))
		l.must(l.restore(saved))
		l.wait(orphanTime - 24*time.Hour)
		if l.want("six days after the second restore, without a workload", "v1=1 v2=2"); len(l.onNode) != 2 {
			t.Errorf("the node has %v", l.onNode)
		}
	})
}

func TestRestoreMovesATagOnlyIfAsked(t *testing.T) {
	l := newLab(t)
	l.must(l.release("v1", "1", false))
	saved := l.savedCatalog()
	l.must(l.release("v1", "2", true))
	isAt := func(version string) bool {
		catalog := l.savedCatalog()
		item, _ := catalog.Find(saved.Items[0].Name())
		return item.Digest == digest(version)
	}
	if l.must(l.restore(saved)); !isAt("2") {
		t.Error("the tag has moved")
	}
	saved.MoveTags = true
	if l.must(l.restore(saved)); !isAt("1") {
		t.Error("the tag has not moved")
	}
	saved.Items[0].Repository = "cluster.local/other/web"
	if err := l.restore(saved); !apierrors.IsBadRequest(err) {
		t.Errorf("an image of another namespace: %v", err)
	}
}
