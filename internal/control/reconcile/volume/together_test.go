package volume_test

import (
	"strings"
	"testing"

	"github.com/moby/moby/api/types/mount"
	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/control/reconcile/plantest"
)

func together(s *cluster.Service) {
	s.Spec.Labels = map[string]string{cluster.LabelStack: "shop", cluster.LabelTogether: "proxy"}
}

func TestCompanionsWithoutDataFailOver(t *testing.T) {
	f := newFixture(t, "a", "b", "c")
	f.deploy("web", 3, together)
	f.deploy("proxy", 1, together, constraint("node.id != "+f.places("web")[0]))

	for range 2 {
		node := f.places("proxy")[0]
		f.wantOn("web", node, node, node)
		f.setState(node, swarm.NodeStateDown)
	}
	f.wantWaiting("web", 3, "no available node suits them all")
}

func TestCompanionsMoveWithTheirData(t *testing.T) {
	f := newDatabase(t, together)
	f.deploy("files", 1, inStack, mounts("files"))
	f.deploy("proxy", 1, together)
	f.update("files", together)
	f.finish(cluster.StepCopying, cluster.StepLast)
	f.wantOn("files", "a")

	f.setAvailability("a", swarm.NodeAvailabilityDrain)
	f.wantOn("proxy", "a")
	f.finish(cluster.StepCopying, cluster.StepLast)
	for _, name := range []string{"db", "files", "proxy"} {
		f.wantOn(name, f.volume().Home)
	}
	if f.volume().Home == "a" {
		t.Error("the data is still on the drained node")
	}
}

func TestNewAnchorGoesWhereTheFolderWasWritten(t *testing.T) {
	f := newDatabase(t, inStack, func(s *cluster.Service) {
		s.Spec.TaskTemplate.ContainerSpec.Mounts = []mount.Mount{{Type: mount.TypeBind, Source: "/srv", Target: "/d"}}
	})

	anchored := mounts(cluster.AnchorName("shop", "/srv"))
	f.deploy("reader", 1, inStack, anchored)
	f.update("db", anchored)
	f.wantOn("reader", "a")
	f.wantOn("db", "a")

	f.setAvailability("a", swarm.NodeAvailabilityDrain)
	f.wantWaiting("db", 1, "write to a folder of a")
}

func TestAServiceStaysWithItsFolderWhenThePathChanges(t *testing.T) {
	before, after := mounts(cluster.AnchorName("shop", "/srv")), mounts(cluster.AnchorName("shop", "/big"))
	newRemoved := func(t *testing.T) fixture {
		f := newDatabase(t, composed, before)
		f.deploy("busy", 3, constraint("node.id==a"))
		f.remove(plantest.Get[*cluster.Service](f.Swarm, "db"))
		return f
	}

	t.Run("with a new reader that starts first", func(t *testing.T) {
		f := newRemoved(t)
		f.deploy("db", 0, composed, after)
		f.deploy("reader", 1, composed, after)
		f.update("db", replicas(1))
		f.wantOn("reader", "a")
		f.wantOn("db", "a")
	})
	t.Run("on a drained node, until a move", func(t *testing.T) {
		f := newRemoved(t)
		f.setAvailability("a", swarm.NodeAvailabilityDrain)
		f.deploy("db", 1, composed, after)
		f.wantWaiting("db", 1, "copy that yourself, then run shoal volume move shop_host-folder.srv NODE")

		f.request(cluster.SourceHome, "b")
		f.finish(copying, last)
		f.wantOn("db", "b")
	})
	t.Run("unless a constraint names another node", func(t *testing.T) {
		f := newRemoved(t)
		f.deploy("db", 1, composed, after, constraint("node.id==c"))
		f.wantOn("db", "c")
	})
}

func TestAnotherStackFindsAHostFolder(t *testing.T) {
	binds := func(folder string) option {
		return func(s *cluster.Service) {
			c := s.Spec.TaskTemplate.ContainerSpec
			c.Mounts = append(c.Mounts, mount.Mount{
				Type:        mount.TypeBind,
				Source:      folder,
				Target:      "/media",
				BindOptions: &mount.BindOptions{CreateMountpoint: true},
			})
		}
	}
	newWritten := func(t *testing.T) fixture {
		f := newDatabase(t, composed, mounts(cluster.AnchorName("shop", "/srv/media")))
		f.deploy("busy", 3, constraint("node.id==a"))
		return f
	}

	for name, tt := range map[string]struct {
		options []option
		node    string
	}{
		"a reader":         {[]option{binds("/srv/media")}, "a"},
		"a writer":         {[]option{mounts(cluster.AnchorName("tools", "/srv/media")), binds("/srv/media")}, "a"},
		"a new volume too": {[]option{mounts("settings"), binds("/srv/media")}, "a"},
		"a folder above":   {[]option{binds("/srv")}, "a"},
		"a folder below":   {[]option{binds("/srv/media/films")}, "a"},
		"a longer name":    {[]option{binds("/srv/media2")}, "b"},
		"a constraint":     {[]option{binds("/srv/media"), constraint("node.id==c")}, "c"},
	} {
		t.Run(name, func(t *testing.T) {
			f := newWritten(t)
			f.deploy("player", 1, append(tt.options, inOtherStack)...)
			f.wantOn("player", tt.node)
		})
	}

	t.Run("where only a reader has been", func(t *testing.T) {
		f := newFixture(t, "a", "b", "c")
		f.deploy("player", 1, binds("/srv/media"), inOtherStack, constraint("node.id==c"))
		f.deploy("db", 1, mounts(cluster.AnchorName("shop", "/srv/media")), binds("/srv/media"), composed)
		f.wantOn("db", "c")
	})
	t.Run("unless two folders are on two nodes", func(t *testing.T) {
		f := newWritten(t)
		f.deploy("films", 1, mounts(cluster.AnchorName("shop", "/films")), composed, constraint("node.id==c"))
		f.deploy("player", 1, binds("/srv/media"), binds("/films"), inOtherStack)
		f.wantWaiting("player", 1, "its data is on two nodes")
	})
	t.Run("and its own volume is elsewhere", func(t *testing.T) {
		f := newWritten(t)
		f.deploy("player", 1, mounts("settings"), inOtherStack)
		f.wantOn("player", "b")
		f.update("player", binds("/srv/media"))

		status := plantest.Get[*cluster.Service](f.Swarm, "player").UpdateStatus
		if status == nil || !strings.Contains(status.Message, "its data is on two nodes") {
			t.Errorf("got the update %+v, want one that waits for a move", status)
		}
	})
	t.Run("on a drained node", func(t *testing.T) {
		f := newWritten(t)
		f.setAvailability("a", swarm.NodeAvailabilityDrain)
		f.deploy("player", 1, binds("/srv/media"), inOtherStack)
		f.wantWaiting("player", 1, "write to a folder of a")
	})
}

func TestSingleVolumeBesideThoseOfReplicas(t *testing.T) {
	for _, node := range []string{"a", "b", "c"} {
		f := newFixture(t, "a", "b", "c")
		f.deploy("web", 3, inStack, mounts("cache"))
		f.deploy("db", 1, inStack, mounts("data"), constraint("node.id == "+node))
		f.deploy("dump", 1, inStack, mounts("cache", "data"))
		f.wantOn("dump", node)
	}
}

func TestCompanionAdoptsItsDataBeforeItMoves(t *testing.T) {
	f := newDatabase(t, together)
	f.deploy("old", 1, inStack)
	node := f.places("old")[0]

	f.update("old", func(s *cluster.Service) {
		together(s)
		mounts("old.{{.Task.Slot}}.data")(s)
		s.Spec.Labels[cluster.LabelCompatMode] = "compose"
	})
	f.wantOn("old", node)
	f.finish(cluster.StepCopying, cluster.StepLast)
	f.wantOn("old", "a")
}
