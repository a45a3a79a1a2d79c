package view

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/containerd/errdefs"

	"shoal.dev/shoal/internal/api/console/wire"
	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/shoalapi"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/control"
	"shoal.dev/shoal/internal/control/roles"
	"shoal.dev/shoal/internal/control/stack/passwords"
	"shoal.dev/shoal/internal/control/visible"
	"shoal.dev/shoal/internal/volume/homes"
)

// Sites returns the routes of the edge.
func (r Reader) Sites() *wire.Sites {
	view := visible.For(r.Person)
	edge := control.DescribeEdge(view, r.Records, r.Now)
	out := &wire.Sites{Enabled: edge.Enabled, Sites: map[string]cluster.EdgeRoute{}}
	if view.IsWhole() {
		out.Nodes, out.Warnings = edge.Nodes, edge.Warnings
	}

	rivals := map[string]int{} // routes that differ only in what the page does not show, such as a header
	for _, route := range edge.Routes {
		key := route.Host + " " + route.Path
		rivals[key]++
		out.Sites[fmt.Sprint(key, " ", rivals[key])] = route
	}
	return out
}

// Volumes returns the volumes that hold data.
func (r Reader) Volumes() *wire.Volumes {
	view, out := visible.For(r.Person), &wire.Volumes{Volumes: map[string]wire.VolumeRow{}}
	for _, status := range view.Volumes(r.Records, homes.List(r.Records, r.Now)) {
		v, _ := store.Get[*cluster.Volume](r.Records, status.ID)
		_, stack := v.Subject()
		canBrowse := r.Person.May(roles.Deploy, stack)
		out.Volumes[v.ID] = wire.VolumeRow{VolumeStatus: status, Stack: stack, CanBrowse: canBrowse}
	}

	out.Can = r.Allowed("", "back-up-volume", "restore-volume", "remove-aside")
	if view.IsWhole() {
		for place := range store.List[*cluster.BackupPlace](r.Records) {
			out.Places = append(out.Places, place.Spec.Name)
		}
	}
	return out
}

// ListKeptVolumes returns the names of the volumes in which a stack has data, also after its removal.
func (r Reader) ListKeptVolumes(stack string) (names []string) {
	for v := range visible.List[*cluster.Volume](visible.For(r.Person), r.Records) {
		if slices.Contains(v.Owners, cluster.StackOwner(stack)) && homes.HoldsData(v) && !cluster.IsAnchor(v.Name) {
			names = append(names, v.Name)
		}
	}
	slices.Sort(names)
	return slices.Compact(names)
}

// ListVolumesWithPasswords returns the names of the volumes whose data may keep the passwords of these services.
func (s *Swarm) ListVolumesWithPasswords(serviceIDs []string) (names []string) {
	for _, v := range passwords.ListVolumesOf(s.Records, serviceIDs) {
		names = append(names, v.Name)
	}
	return slices.Compact(names)
}

// FindVolume returns the volume with this ID. A volume that the person may not see is not found.
func (r Reader) FindVolume(id string) (*cluster.Volume, error) {
	v, ok := visible.Get[*cluster.Volume](visible.For(r.Person), r.Records, id)
	if !ok {
		return nil, notFound("volume", id)
	}
	return v, nil
}

// VolumesByHome returns the IDs of the volumes that the person sees, by the ID of their home if that is up.
func (r Reader) VolumesByHome() map[string][]string {
	return r.groupVolumes(func(v *cluster.Volume) string { return v.Home })
}

// VolumesByTarget is like [Reader.VolumesByHome] for the targets of the volumes that move.
func (r Reader) VolumesByTarget() map[string][]string {
	return r.groupVolumes(func(v *cluster.Volume) string {
		if v.Moving == nil {
			return ""
		}
		return v.Moving.To
	})
}

func (r Reader) groupVolumes(nodeOf func(*cluster.Volume) string) map[string][]string {
	byNode := map[string][]string{}
	for v := range visible.List[*cluster.Volume](visible.For(r.Person), r.Records) {
		if node := nodeOf(v); homes.IsUp(r.Records, node) {
			byNode[node] = append(byNode[node], v.ID)
		}
	}
	return byNode
}

// Images returns the images that the swarm keeps for the stacks that the person may deploy.
func (r Reader) Images(ctx context.Context) (*wire.Images, error) {
	if len(r.allowedInAnyStack("deploy")) == 0 {
		return nil, errdefs.ErrPermissionDenied.WithMessage("the swarm's images are shown to operators and admins")
	}

	out := &wire.Images{Images: map[string]wire.ImageRow{}}
	for _, img := range shoalapi.WithoutPlatforms(control.ListImages(roles.WithPerson(ctx, r.Person), r.Records, "")) {
		out.Images[img.ID] = r.newImageRow(&img)
	}
	return out, nil
}

func (s *Swarm) newImageRow(img *shoalapi.SwarmImage) wire.ImageRow {
	row := wire.ImageRow{
		ID:           img.ID,
		Names:        img.Names,
		Reference:    img.Reference,
		Stack:        img.Stack,
		Size:         img.Size,
		CreatedAt:    img.CreatedAt,
		Pushed:       img.Pushed,
		Copies:       img.Copies,
		WantedCopies: img.WantedCopies,
		Problem:      strings.TrimPrefix(img.Problem, img.DisplayName()+" "),
		Current:      img.Current,
	}
	for _, p := range img.Platforms() {
		row.Platforms = append(row.Platforms, p.OS+"/"+p.Architecture)
	}

	for _, id := range s.Records.ReadyHolders(&img.Image) {
		row.Nodes = append(row.Nodes, control.NodeDisplayName(s.Records, id))
	}
	slices.Sort(row.Nodes)

	for _, user := range img.Users {
		if _, isService := s.Records.ServiceByName(user); isService {
			row.Services = append(row.Services, user)
		} else {
			row.Revisions++
		}
	}
	return row
}
