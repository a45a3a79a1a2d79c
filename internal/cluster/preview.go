package cluster

import (
	"cmp"
	"crypto/sha256"
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/moby/moby/api/types/swarm"
)

// The records of previews.
const (
	KindPreviewRules Kind = "preview-rules"
	KindPreview      Kind = "preview"
)

// LabelScrub marks the job that scrubs a preview's copy. Its value is the preview's stack.
const LabelScrub = "shoal.scrub"

// The defaults and bounds of a [PreviewSpec].
const (
	DefaultPreviews   = 10
	DefaultPreviewTTL = 3 * 24 * time.Hour

	maxPreviews     = 100
	maxPreviewName  = 24
	maxPreviewBytes = 64 << 10
)

var (
	previewName = regexp.MustCompile(`^[a-z0-9]+(-[a-z0-9]+)*$`)
	// previewParent admits the stacks whose names are those of their image repositories.
	previewParent = regexp.MustCompile(`^[a-z0-9]+([-_][a-z0-9]+)*$`)
	previewDomain = sync.OnceValue(func() *regexp.Regexp {
		return regexp.MustCompile(`^([a-z0-9]([a-z0-9-]{0,61}[a-z0-9])?\.)+[a-z][a-z0-9-]*$`)
	})
	previewService = regexp.MustCompile(`^[a-zA-Z0-9][\w.-]*$`)
	previewLogin   = regexp.MustCompile(`^[^:\s]+:\$2[aby]\$\d\d\$[./A-Za-z0-9]{53}$`)
)

// PreviewRules lets a stack have previews. Its ID is that stack's name. It has no state part.
type PreviewRules struct {
	ID string
	swarm.Meta
	StateVersion uint64 `json:",omitempty"`

	Spec PreviewSpec
}

// PreviewSpec holds the options of `stack previews`.
type PreviewSpec struct {
	// Domain has the previews' host names. Without one there are only rehearsals.
	Domain string `json:",omitempty"`
	Max    int
	TTL    time.Duration

	// Secrets names, by a secret's name in the files, the secret whose value previews get. Other values are random.
	Secrets map[string]string `json:",omitempty"`
	// Shared names what previews may use beyond their own: shared networks, secrets and configs, the shared services
	// that define middlewares, and the secrets of builds.
	Shared []string `json:",omitempty"`
	// Logins has lines of an htpasswd file. If there are any, each route of a preview asks for one.
	Logins []string `json:",omitempty"`
	// SignIn protects previews with the team's sign-in instead of Logins. If neither is set, the sign-in is used while
	// the swarm has a console. A request that omits it keeps the stored value.
	SignIn *bool `json:",omitempty"`
	// Public has the short names of the services that need no login in previews without data.
	Public []string `json:",omitempty"`
	// Egress is the widest [LabelEgress] of builds and of previews without data, and DataEgress that of the others.
	Egress     string `json:",omitempty"`
	DataEgress string `json:",omitempty"`

	// Scrub holds shell scripts by the short name of a service. Without one, no preview gets data.
	Scrub map[string]string `json:",omitempty"`
	// Empty has the short names of the volumes that are not copied.
	Empty []string `json:",omitempty"`
	// Volumes has the short names of the volumes without a dump hook that the stack had when data was allowed. The
	// swarm sets it, and ignores it in a request.
	Volumes []string `json:",omitempty"`
	// Copy has the short names of further volumes to copy, even if they have a dump hook.
	Copy []string `json:",omitempty"`

	// SleepAfter is the [LabelSleepAfter] of all services of a preview, or 0 to keep that of the files.
	SleepAfter time.Duration `json:",omitempty"`
}

// RequiresSignIn reports whether an admin has chosen the team's sign-in for previews.
func (s PreviewSpec) RequiresSignIn() bool { return s.SignIn != nil && *s.SignIn }

// Normalize checks the rules for the previews of a stack, and gives them their stored form.
func (s *PreviewSpec) Normalize(parent string) error {
	s.Domain = strings.ToLower(strings.TrimSuffix(s.Domain, "."))
	isBlank := func(text string) bool { return strings.TrimSpace(text) == "" || strings.ContainsRune(text, 0) }

	switch {
	case !previewParent.MatchString(parent) || len(parent) > maxStackLength-maxPreviewName:
		return invalidArgument("stack %.70q cannot have previews: its name needs up to %d of a-z and 0-9, "+
			"with single - or _ between them", parent, maxStackLength-maxPreviewName)
	case s.Domain == "" && len(s.Scrub) == 0:
		return invalidArgument("previews need a --domain, such as preview.example.org, and rehearsals a --scrub")
	case s.Domain != "" && (!previewDomain().MatchString(s.Domain) || len(s.Domain) > 189):
		return invalidArgument("invalid domain %.70q: give one such as preview.example.org", s.Domain)
	case s.Max < 1 || s.Max > maxPreviews:
		return invalidArgument("invalid --max %d: give 1 to %d", s.Max, maxPreviews)
	case s.TTL < time.Second:
		return invalidArgument("invalid --ttl %s: give a time such as 12h or 3d", s.TTL)
	case !isValidSleepAfter(s.SleepAfter):
		return invalidArgument("invalid --sleep-after %s: give 10s to 30d, or 0 to keep previews awake", s.SleepAfter)
	case slices.ContainsFunc(s.Logins, func(line string) bool { return !previewLogin.MatchString(line) }):
		return invalidArgument("a login needs a user without spaces, a colon and a bcrypt hash")
	case slices.ContainsFunc(s.Public, func(name string) bool { return !previewService.MatchString(name) }):
		return invalidArgument("invalid --public %.70q: give the names of services, such as web", s.Public)
	case slices.ContainsFunc(slices.Collect(maps.Values(s.Scrub)), isBlank):
		return invalidArgument("a --scrub file is empty or no text: give a shell script")
	case len(fmt.Sprint(*s)) > maxPreviewBytes:
		return invalidArgument("the settings and scripts of previews may have %d KB", maxPreviewBytes>>10)
	}

	for _, egress := range []*string{&s.Egress, &s.DataEgress} {
		normal, err := normalizePolicyEgress(*egress)
		if err != nil || normal == "" && *egress != "" {
			return cmp.Or(err, invalidArgument("the egress any leads to production: give none, public, or addresses"))
		}
		*egress = normal
	}
	return nil
}

// PreviewLogin is what the edge asks of a preview's visitors.
type PreviewLogin string

// The logins of previews.
const (
	NoPreviewLogin  PreviewLogin = ""
	PreviewSignIn   PreviewLogin = "sign-in"  // the team's
	PreviewAccounts PreviewLogin = "accounts" // one of [PreviewSpec.Logins]
	PreviewPassword PreviewLogin = "password" // [PreviewUser] and [Preview.Password]
)

// PreviewUser is the user name that goes with [Preview.Password].
const PreviewUser = "preview"

// PreviewState is how far a [Preview] has come.
type PreviewState string

// The states of a preview. It has services only while it is ready.
const (
	PreviewCopying   PreviewState = "copying"
	PreviewScrubbing PreviewState = "scrubbing"
	PreviewReady     PreviewState = "ready"
	PreviewFailed    PreviewState = "failed" // to get its data, which is deleted
	PreviewEnding    PreviewState = "ending"
)

// Preview makes the stack with its ID a disposable variant of another. It has no state part.
type Preview struct {
	ID string
	swarm.Meta
	StateVersion uint64 `json:",omitempty"`

	Parent string
	Name   string
	// Domain is that of the rules at its creation. A rehearsal has none, and so no routes.
	Domain string `json:",omitempty"`
	// Branch is set if the parent's [Follow] has made it.
	Branch string `json:",omitempty"`
	// Mark is unique. Nodes give it to the volumes that they create for the preview, and delete no others with it.
	// Viewers must not see it, since the password follows from it.
	Mark string

	// Copied names the volumes that began as copies, and Uncopied the parent's mounts with data that did not.
	Copied   []string `json:",omitempty"`
	Uncopied []string `json:",omitempty"`
	// Dumps names the parent's volumes that were not copied because they have a [LabelBefore].
	Dumps []string `json:",omitempty"`
	// Unlisted names the parent's volumes that were not copied because they were added after data was allowed.
	// Unscrubbed names the copies that hold a dump, or that no scrub script has mounted.
	Unlisted   []string `json:",omitempty"`
	Unscrubbed []string `json:",omitempty"`
	// IsDerived is false for a preview that has not been deployed since 0.4.0.
	IsDerived bool `json:",omitempty"`

	State   PreviewState
	Problem string `json:",omitempty"`
	// Left is the rest of its time as of UpdatedAt. Leaders count it down by their uptime, which no clock's jump moves.
	Left time.Duration
}

// VolumeOrigin asks a new volume's home to fill it from another volume there. Those with one Mark show one moment.
type VolumeOrigin struct {
	Volume string // ID
	Mark   string // see [Preview]
}

// HasData reports whether the preview began with a copy of its parent's volumes.
func (p *Preview) HasData() bool { return len(p.Copied) > 0 }

// Password returns the preview's generated password, which has 96 random bits. It is derived, so that a preview of an
// older release has one from the moment of the upgrade.
func (p *Preview) Password() string {
	return fmt.Sprintf("%.12x", sha256.Sum256([]byte("preview password "+p.Mark)))
}

// KeepsVolumes reports whether the volumes with the preview's mark are still wanted.
func (p *Preview) KeepsVolumes() bool { return p.State != PreviewFailed && p.State != PreviewEnding }

// Host returns one of the preview's host names, such as web-pr-12.preview.example.org.
func (p *Preview) Host(service string) string { return slug(service) + p.HostSuffix() }

// HostSuffix returns the end of all the preview's host names, such as -pr-12.preview.example.org.
func (p *Preview) HostSuffix() string { return "-" + p.Name + "." + p.Domain }

// OwnsHost reports whether [Preview.Host] can return the name.
func (p *Preview) OwnsHost(host string) bool {
	service, ok := strings.CutSuffix(host, p.HostSuffix())
	return ok && p.Domain != "" && previewName.MatchString(service)
}

// ShortName returns the name of a volume, a network or the like without the prefix of the preview or its parent.
func (p *Preview) ShortName(name string) string {
	if short, ok := strings.CutPrefix(name, p.ID+"_"); ok {
		return short
	}
	return strings.TrimPrefix(strings.ReplaceAll(name, p.ID, p.Parent), p.Parent+"_")
}

// OwnName returns the name of the preview's counterpart to a volume, a network or the like.
func (p *Preview) OwnName(name string) string { return p.ID + "_" + p.ShortName(name) }

// PreviewStack returns the stack of a preview. The name "*" gives the pattern of the policy for all of them.
func PreviewStack(parent, name string) string { return parent + "--" + name }

// PreviewStack returns the stack whose volumes the task uses if that is a preview: the one it scrubs, or its own.
func (t *Task) PreviewStack() string { return cmp.Or(t.Labels[LabelStack], t.Labels[LabelScrub]) }

// CheckPreviewName returns an InvalidArgument error unless a preview can have the name.
func CheckPreviewName(name string) error {
	if !previewName.MatchString(name) || len(name) > maxPreviewName {
		return invalidArgument("invalid name %.70q for a preview: use up to %d of a-z and 0-9, with single - "+
			"between them, such as %s", name, maxPreviewName, PreviewNameOf(cmp.Or(name, "pr-12"), false))
	}
	return nil
}

// PreviewNameOf returns the name of a branch's preview. It ends in a hash if it is cut, or if that is asked for.
func PreviewNameOf(branch string, withHash bool) string {
	name := slug(branch)
	if !withHash && name != "" && len(name) <= maxPreviewName {
		return name
	}
	return slug(fmt.Sprintf("%.*s-%.3x", maxPreviewName-7, name, sha256.Sum256([]byte(branch))))
}

func slug(name string) string {
	return strings.Trim(separators.ReplaceAllString(strings.ToLower(name), "-"), "-")
}

// Subject returns the parent as both name and stack.
func (r *PreviewRules) Subject() (name, stack string) { return r.ID, r.ID }

func (*PreviewRules) Kind() Kind                 { return KindPreviewRules }
func (r *PreviewRules) Key() string              { return r.ID }
func (r *PreviewRules) GetMeta() *swarm.Meta     { return &r.Meta }
func (r *PreviewRules) GetStateVersion() *uint64 { return &r.StateVersion }
func (r *PreviewRules) Clone() Object            { return deepCopy(r) }
func (*PreviewRules) MergeState(Object)          {}

// Subject returns the preview's stack as both name and stack.
func (p *Preview) Subject() (name, stack string) { return p.ID, p.ID }

func (*Preview) Kind() Kind                 { return KindPreview }
func (p *Preview) Key() string              { return p.ID }
func (p *Preview) GetMeta() *swarm.Meta     { return &p.Meta }
func (p *Preview) GetStateVersion() *uint64 { return &p.StateVersion }
func (p *Preview) Clone() Object            { return deepCopy(p) }
func (*Preview) MergeState(Object)          {}
