package ledger

import (
	"fmt"
	"maps"
	"path"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/containerd/errdefs"
	"github.com/containerd/platforms"
	"github.com/distribution/reference"
	"github.com/opencontainers/go-digest"
	ocispec "github.com/opencontainers/image-spec/specs-go/v1"

	"shoal.dev/shoal/internal/engine"
)

// DanglingPrefix prefixes the ID of an untagged image to form the name it is stored under.
const DanglingPrefix = "shoal-dangling@"

// ImageName maps a name to a local image.
type ImageName struct {
	Name string // canonical, such as docker.io/library/a:1, or a dangling name
	ID   string // sha256:…
}

// ParseImageName normalizes a user's image reference. It adds "latest" if there is neither tag nor digest, and drops
// the tag if there are both.
func ParseImageName(ref string) (reference.Named, error) {
	n, err := reference.ParseDockerRef(ref)
	if err != nil {
		return nil, Errorf(errdefs.ErrInvalidArgument, "invalid reference format: %q: %s", ref, err)
	}
	return n, nil
}

// ParseImageTag parses a new name for an image: a repository with a tag, which defaults to "latest".
func ParseImageTag(name string) (reference.NamedTagged, error) {
	n, err := reference.ParseNormalizedNamed(name)
	if err != nil {
		return nil, Errorf(errdefs.ErrInvalidArgument, "%s", err)
	}
	if _, ok := n.(reference.Digested); ok {
		return nil, Errorf(errdefs.ErrInvalidArgument, "cannot import digest reference")
	}

	t, ok := reference.TagNameOnly(n).(reference.NamedTagged)
	if !ok {
		return nil, Errorf(errdefs.ErrInvalidArgument, "unexpected reference: %q", name)
	}
	if reference.FamiliarName(t) == digest.Canonical.String() {
		return nil, Errorf(errdefs.ErrInvalidArgument,
			"refusing to create an ambiguous tag using digest algorithm as name")
	}

	return t, nil
}

// ParsePlatform parses OS/ARCHITECTURE[/VARIANT]. It returns nil for "".
func ParsePlatform(s string) (*ocispec.Platform, error) {
	if s == "" {
		return nil, nil
	}
	p, err := platforms.Parse(s)
	if err != nil {
		return nil, Errorf(errdefs.ErrInvalidArgument, "invalid platform %q: %s", s, err)
	}
	return &p, nil
}

// FamiliarImage converts a canonical name to the short form that users type. It returns "" for a dangling name.
func FamiliarImage(name string) string {
	if strings.HasPrefix(name, DanglingPrefix) {
		return ""
	}
	n, err := reference.ParseNormalizedNamed(name)
	if err != nil {
		return name
	}
	return reference.FamiliarString(n)
}

// Removal is the plan for removing an image reference.
type Removal struct {
	Drop []string // names to remove
	Keep bool     // keep the image as a dangling image
	Last bool     // Drop holds all of the image's names
}

// PlanRemoval plans the removal of ref, which resolves to image id. byName is true if ref is a name rather than an
// ID. names holds all of the image's names, and users the containers that need it.
func PlanRemoval(ref, id string, byName bool, names []string, users []*Container, force bool) (*Removal, error) {
	short := id[7:19]
	refuse := func(target, forceHint, format string, args ...any) (*Removal, error) {
		return nil, Errorf(errdefs.ErrConflict,
			"conflict: unable to delete %s (%s) - %s", target, forceHint, fmt.Sprintf(format, args...))
	}

	var named reference.Named
	if byName {
		named, _ = ParseImageName(ref)
	}

	same := sameReferences(named, names)
	if byName && len(same) < len(names) {
		return &Removal{Drop: same}, nil
	}

	all := &Removal{Drop: names, Last: true}
	if byName && len(users) > 0 {
		if !force {
			return refuse(reference.FamiliarString(named), "must be forced",
				"container %s is using its referenced image %s", users[0].ID[:12], short)
		}

		all.Keep = true
		return all, nil
	}

	for _, c := range users {
		if c.Running() {
			return refuse(short, "cannot be forced", "image is being used by running container %s", c.ID[:12])
		}
	}

	if len(users) > 0 && !force {
		return refuse(short, "must be forced", "image is being used by stopped container %s", users[0].ID[:12])
	}
	if !force && len(same) < len(names) {
		return refuse(short, "must be forced", "image is referenced in multiple repositories")
	}

	return all, nil
}

// sameReferences returns the names to remove together with named. For a tag, these are the tag itself and, if it is
// the repository's last tag, the repository's digest references. For a digest, they are all names in the repository.
// A nil named stands for the first name.
func sameReferences(named reference.Named, names []string) []string {
	var same, digests []string
	hasOtherTags := false
	for _, name := range names {
		n, err := reference.ParseNormalizedNamed(name)
		if err != nil || strings.HasPrefix(name, DanglingPrefix) {
			same = append(same, name)
			continue
		}

		if named == nil {
			named = n
		}

		if n.Name() != named.Name() {
			continue
		}

		want, tagged := named.(reference.Tagged)
		switch t, ok := n.(reference.Tagged); {
		case !tagged, ok && t.Tag() == want.Tag():
			same = append(same, name)
		case ok:
			hasOtherTags = true
		default:
			digests = append(digests, name)
		}
	}

	if !hasOtherTags {
		same = append(same, digests...)
	}

	return same
}

// ContainersByImage returns the containers that were created from each image or mount it, by image ID.
func (l *Ledger) ContainersByImage() map[string][]*Container {
	users := map[string][]*Container{}
	for _, c := range l.All() {
		ids := append([]string{c.ImageID}, c.MountedImages...)
		slices.Sort(ids)
		for _, id := range slices.Compact(ids) {
			users[id] = append(users[id], c)
		}
	}

	return users
}

// PlanPrune returns the sorted names to prune: the eligible ones that no container needs, limited to dangling images
// if danglingOnly is set. A container needs the name it was created with, and at least one name of its image.
func PlanPrune(
	all []ImageName,
	users map[string][]*Container,
	danglingOnly bool,
	eligible func(ImageName) bool,
) []ImageName {
	count := map[string]int{}
	var drop []ImageName
	for _, n := range all {
		count[n.ID]++
		if danglingOnly && !strings.HasPrefix(n.Name, DanglingPrefix) || !eligible(n) {
			continue
		}
		if slices.ContainsFunc(users[n.ID], func(c *Container) bool { return needsImageName(c, n) }) {
			continue
		}

		drop = append(drop, n)
	}

	slices.SortFunc(drop, func(a, b ImageName) int { return strings.Compare(a.Name, b.Name) })
	return slices.DeleteFunc(drop, func(n ImageName) bool {
		if count[n.ID] > 1 {
			count[n.ID]--
			return false
		}

		return len(users[n.ID]) > 0
	})
}

func needsImageName(c *Container, n ImageName) bool {
	if strings.HasPrefix(n.Name, DanglingPrefix) {
		return true
	}

	ref, err := reference.ParseNormalizedNamed(c.Config.Image)
	if err != nil {
		return false
	}

	if t, ok := ref.(reference.NamedTagged); ok { // a reference with a tag and a digest needs both names
		if plain, err := reference.WithTag(reference.TrimNamed(ref), t.Tag()); err == nil && plain.String() == n.Name {
			return true
		}
	}

	named, err := ParseImageName(c.Config.Image)
	return err == nil && named.String() == n.Name
}

// ImageFacts holds the image attributes that filters match on.
type ImageFacts struct {
	Names   []string // canonical or dangling names
	Labels  map[string]string
	Created time.Time // when it was built
	Added   time.Time // when it was added to this host
}

// The filter keys accepted when listing and pruning images.
var (
	listFilters  = []string{"before", "dangling", "label", "label!", "reference", "since", "until"}
	pruneFilters = []string{"dangling", "label", "label!", "until"}
)

// ImageFilter compiles the filters of GET /images/json into a function that returns an image's matching names, or
// none if the image is filtered out. createdAt returns the creation time of a referenced image.
func ImageFilter(
	o engine.ImageListOptions,
	now time.Time,
	createdAt func(ref string) (time.Time, error),
) (func(ImageFacts) []string, error) {
	return compileImageFilter(o.Filters, listFilters, now, createdAt)
}

// ImagePruneFilter compiles the filters of POST /images/prune.
func ImagePruneFilter(
	filters map[string][]string,
	now time.Time,
) (danglingOnly bool, pass func(ImageFacts) bool, err error) {
	rest := maps.Clone(filters)
	danglingOnly = true
	for _, v := range filters["dangling"] {
		danglingOnly, err = strconv.ParseBool(v)
		if err != nil {
			return false, nil, Errorf(errdefs.ErrInvalidArgument, "invalid filter 'dangling=[%s]'", v)
		}
	}

	delete(rest, "dangling") // for a prune, false means all images, not just tagged ones
	f, err := compileImageFilter(rest, pruneFilters, now, nil)
	return danglingOnly, func(i ImageFacts) bool { return len(f(i)) > 0 }, err
}

func compileImageFilter(
	filters map[string][]string,
	known []string,
	now time.Time,
	createdAt func(string) (time.Time, error),
) (func(ImageFacts) []string, error) {
	var imageChecks []func(ImageFacts) bool
	var nameChecks []func(string) bool
	for _, key := range slices.Sorted(maps.Keys(filters)) {
		if !slices.Contains(known, key) {
			return nil, Errorf(errdefs.ErrInvalidArgument, "invalid filter '%s'", key)
		}

		for _, v := range filters[key] {
			switch key {
			case "dangling":
				want, err := strconv.ParseBool(v)
				if err != nil || len(filters[key]) > 1 {
					return nil, Errorf(errdefs.ErrInvalidArgument, "invalid filter 'dangling=%s'", filters[key])
				}

				nameChecks = append(nameChecks, func(n string) bool {
					return strings.HasPrefix(n, DanglingPrefix) == want
				})
			case "label", "label!":
				want := key == "label"
				imageChecks = append(imageChecks, func(i ImageFacts) bool { return MatchLabel(i.Labels, v) == want })
			case "until":
				t, err := parseUntil(v, now)
				if err != nil {
					return nil, err
				}

				imageChecks = append(imageChecks, func(i ImageFacts) bool { return i.Added.Before(t) })
			case "before", "since":
				t, err := createdAt(v)
				if err != nil {
					return nil, err
				}

				imageChecks = append(imageChecks, func(i ImageFacts) bool {
					return key == "before" && i.Created.Before(t) || key == "since" && i.Created.After(t)
				})
			}
		}
	}

	if patterns := filters["reference"]; len(patterns) > 0 {
		for _, p := range patterns {
			if _, err := reference.FamiliarMatch(p, sampleName); err != nil {
				return nil, Errorf(errdefs.ErrInvalidArgument, "invalid filter 'reference=%s': %s", p, err)
			}
		}

		nameChecks = append(nameChecks, func(n string) bool {
			ref, err := reference.ParseNormalizedNamed(n)
			return err == nil && slices.ContainsFunc(patterns, func(p string) bool { return matchReference(p, ref) })
		})
	}

	return func(i ImageFacts) []string {
		for _, f := range imageChecks {
			if !f(i) {
				return nil
			}
		}

		return slices.DeleteFunc(slices.Clone(i.Names), func(n string) bool {
			return slices.ContainsFunc(nameChecks, func(f func(string) bool) bool { return !f(n) })
		})
	}, nil
}

// matchReference reports whether a valid pattern matches ref in its familiar or its full form, with or without its tag.
func matchReference(pattern string, ref reference.Named) bool {
	forms := []string{reference.FamiliarString(ref), reference.FamiliarName(ref), ref.String(), ref.Name()}
	return slices.ContainsFunc(forms, func(form string) bool {
		ok, _ := path.Match(pattern, form)
		return ok
	})
}

// sampleName is matched against patterns to check their syntax.
var sampleName, _ = reference.WithName("a.test/b")

// ImageTags returns the sorted RepoTags and RepoDigests, in familiar form, of an image with the given names.
func ImageTags(id string, names []string) (tags, digests []string) {
	tags, digests = []string{}, []string{}
	for _, name := range names {
		n, err := reference.ParseNormalizedNamed(name)
		if err != nil || strings.HasPrefix(name, DanglingPrefix) {
			continue
		}

		if t, ok := n.(reference.NamedTagged); ok {
			tags = append(tags, reference.FamiliarString(t))
		}

		if d := reference.FamiliarName(n) + "@" + id; !slices.Contains(digests, d) {
			digests = append(digests, d)
		}
	}

	slices.Sort(tags)
	slices.Sort(digests)
	return tags, digests
}

// ReportImage emits an image event. As in Docker, id is the reference for pull and push events and the image ID for
// all others.
func (l *Ledger) ReportImage(id, name, action string, labels map[string]string) {
	a := map[string]string{}
	maps.Copy(a, labels)
	a["name"] = name
	l.Announce(engine.Event{
		Type:       "image",
		Action:     action,
		ID:         id,
		Attributes: a,
	})
}

// ReportImagePrune emits the event for an image prune that freed the given number of bytes.
func (l *Ledger) ReportImagePrune(reclaimed uint64) {
	l.Announce(engine.Event{
		Type:       "image",
		Action:     "prune",
		Attributes: map[string]string{"reclaimed": strconv.FormatUint(reclaimed, 10)},
	})
}
