package cluster

import (
	"crypto/x509"
	"io/fs"
	"path"
	"regexp"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/moby/moby/api/types/swarm"
)

// KindFollow is a stack's tie to a Git repository.
const KindFollow Kind = "follow"

const (
	maxFollowPaths = 20
	maxFollowText  = 500
	maxFollowCA    = 32 << 10
)

var (
	// followedStack leaves room for "_" and one letter in a service's name.
	followedStack = sync.OnceValue(func() *regexp.Regexp {
		return regexp.MustCompile(`^[a-zA-Z0-9][a-zA-Z0-9_-]{0,60}$`)
	})
	hostKeyDigest = regexp.MustCompile(`^SHA256:[a-zA-Z0-9+/]{43}$`)
)

// Follow makes the leader deploy a stack from Git. Its ID is the stack's name.
type Follow struct {
	ID string
	swarm.Meta
	StateVersion uint64 `json:",omitempty"`

	Spec  FollowSpec
	Owner FollowOwner
	// PreviewOf names the stack whose following has made this one, for a branch.
	PreviewOf string `json:",omitempty"`
	// IsPaused is set from a restore to an earlier time, or a key rotation, until `stack sync` or `stack follow`.
	IsPaused bool `json:",omitempty"`
	// PausedByRotation means that a key rotation has set IsPaused.
	PausedByRotation bool `json:",omitempty"`
	// Status and Attempts are the state part.
	Status FollowStatus
	// Attempts lists the last deploys, oldest first. Unlike Status, it outlasts `stack sync`.
	Attempts []FollowAttempt `json:",omitempty"`
}

// FollowSpec holds the options of `stack follow`.
type FollowSpec struct {
	// URL holds no credentials; see [ParseGitURL].
	URL string
	// Ref is a branch, a tag or a ref's full name. "" means the default branch.
	Ref string `json:",omitempty"`
	// Files lists the Compose files, or one folder in which to find them. Like EnvFiles they begin at the repository's
	// top.
	Files    []string `json:",omitempty"`
	EnvFiles []string `json:",omitempty"`
	Profiles []string `json:",omitempty"`
	// Secret names the secret with a private key for SSH, or with [USER:]TOKEN for HTTPS.
	Secret string `json:",omitempty"`
	// HookSecret names the secret that a webhook must prove. Without one the stack has no webhook.
	HookSecret string `json:",omitempty"`
	// HostKey is the fingerprint that an SSH server must have. Without one, the first that is seen counts.
	HostKey string `json:",omitempty"`
	// CACert, in PEM, replaces the host's roots for reaching the server.
	CACert string `json:",omitempty"`
	// Unfenced deploys as an admin.
	Unfenced bool `json:",omitempty"`
	// Build also builds the services of a stack that has run the images which they name.
	Build bool `json:",omitempty"`
	// Allow names the guards that only warn.
	Allow []string `json:",omitempty"`

	// Previews is the pattern of the branches that get a preview; see [MatchesBranch]. WithData gives each a copy.
	Previews string `json:",omitempty"`
	WithData bool   `json:",omitempty"`

	// ConfirmHostKey turns off trust on first use: an SSH server is not read until a user has given its HostKey.
	ConfirmHostKey bool `json:",omitempty"`
	// RequireVariables fails a commit that uses an unset variable without a default. Otherwise that is a warning.
	RequireVariables bool `json:",omitempty"`

	// Report is the API that gets commit statuses, and ReportSecret names the secret with its token.
	Report       GitHostKind `json:",omitempty"`
	ReportSecret string      `json:",omitempty"`
	// ReportURL is the Git host's web address, if URL does not tell its port or its path. The host name is URL's.
	ReportURL string `json:",omitempty"`
}

// Secrets returns the names of the secrets that the spec uses.
func (s *FollowSpec) Secrets() []string {
	names := []string{s.Secret, s.HookSecret, s.ReportSecret}
	return slices.DeleteFunc(names, func(name string) bool { return name == "" })
}

// FollowOwner is who set a [Follow] up.
type FollowOwner struct {
	Name string
	// Accounts names those of which one must still give the role. A user of a manager's own API has none, and keeps it.
	Accounts []string `json:",omitempty"`
}

// Commit names a commit of Git.
type Commit struct {
	ID      string
	Subject string `json:",omitempty"`
}

// ShortID returns the start of the ID, by which people know the commit.
func (c Commit) ShortID() string { return c.ID[:min(len(c.ID), 7)] }

// FollowState is how far a commit has come.
type FollowState string

// The values of FollowState. It is empty until there is a commit.
const (
	FollowDeploying     FollowState = "deploying" // it is fetched, built and applied
	FollowRollingOut    FollowState = "rolling out"
	FollowInCanaryPhase FollowState = "on trial" // its canaries wait for a user, or for longer than a deploy may take
	FollowDeployed      FollowState = "deployed"
	FollowFailed        FollowState = "failed"
	// FollowSuperseded is only for a [FollowAttempt]: a new commit, a sync or a new leader came before its result.
	FollowSuperseded FollowState = "superseded"
)

// Ended reports whether nothing more happens to the commit.
func (s FollowState) Ended() bool {
	return s == FollowDeployed || s == FollowFailed || s == FollowSuperseded
}

// FollowResult is what has become of a commit.
type FollowResult struct {
	Commit Commit      `json:"Commit,omitzero"`
	State  FollowState `json:",omitempty"`
	// At is when it reached the state, in swarm time.
	At time.Time `json:"At,omitzero"`
	// Error says why it failed, in up to some lines. Details has the end of a build's log, or of a task's. Neither
	// is for viewers.
	Error   string `json:",omitempty"`
	Details string `json:",omitempty"`
	// Warnings has a line for each, and is not for viewers either. Revision is the ID of what the commit has submitted.
	Warnings string `json:",omitempty"`
	Revision string `json:",omitempty"`
}

// FollowStatus is what the leader has found and done.
type FollowStatus struct {
	// Tried is about the last commit that was tried, and Starts counts the attempts at it.
	Tried  FollowResult `json:"Tried,omitzero"`
	Starts int          `json:",omitempty"`
	// Changed is about the last commit that changed the stack, and Digest stands for the stack that it describes. A
	// later commit with that digest shares its result.
	Changed FollowResult `json:"Changed,omitzero"`
	Digest  string       `json:",omitempty"`
	// HostKey is the pinned fingerprint of an SSH server.
	HostKey string `json:",omitempty"`
	// Unreachable says why the ref cannot be read, which began at UnreachableSince.
	Unreachable      string    `json:",omitempty"`
	UnreachableSince time.Time `json:"UnreachableSince,omitzero"`

	// Skipped names the matching branches that have no preview, and the reason.
	Skipped string `json:",omitempty"`

	// OfferedHostKey is the fingerprint of an SSH server that is not trusted: its key is unconfirmed, or has changed.
	OfferedHostKey string `json:",omitempty"`
	// AllowOnce lists, with commas, what `stack sync --allow` permits to the commit AllowCommit. If the user has named
	// no commit, the leader fills in the first that it tries.
	AllowOnce   string `json:",omitempty"`
	AllowCommit string `json:",omitempty"`
	// ReportError says why the last commit status could not be posted.
	ReportError string `json:",omitempty"`
}

// Source returns URL#REF, as `stack follow` takes it.
func (s *FollowSpec) Source() string {
	if s.Ref == "" {
		return s.URL
	}
	return s.URL + "#" + s.Ref
}

// Normalize checks the options for following with a stack, and cleans their paths. Errors are InvalidArgument.
func (s *FollowSpec) Normalize(stack string) error {
	if !followedStack().MatchString(stack) {
		return invalidArgument("invalid stack name %.70q: use up to 61 of a-z, 0-9, _ and -", stack)
	}

	u, err := ParseGitURL(s.URL)
	switch {
	case err != nil:
		return err
	case s.Ref != "" && !isPlainGitText(s.Ref):
		return invalidArgument("invalid ref %.70q: after the #, give a branch or a tag", s.Ref)
	case s.Previews != "" && !isPlainGitText(strings.ReplaceAll(s.Previews, "*", "x")):
		return invalidArgument("invalid --previews %.70q: give a pattern of branches, such as 'feature/*'", s.Previews)
	case s.WithData && s.Previews == "":
		return invalidArgument("--with-data is for previews: add --previews PATTERN")
	case u.IsSSH && s.Secret == "":
		return invalidArgument("SSH needs a key: give the secret that holds it with --secret, or use an https:// URL")
	case u.IsSSH && s.CACert != "" && s.Report == "":
		return invalidArgument("--ca is for https:// URLs: an SSH server is known by its --host-key")
	case !u.IsSSH && s.HostKey != "":
		return invalidArgument("--host-key is for SSH: an HTTPS server is known by its certificate, or its --ca")
	case s.HostKey != "" && !hostKeyDigest.MatchString(s.HostKey):
		return invalidArgument("invalid host key %.70q: give SHA256:..., as ssh-keygen -l prints it", s.HostKey)
	case s.CACert != "" && (len(s.CACert) > maxFollowCA || !x509.NewCertPool().AppendCertsFromPEM([]byte(s.CACert))):
		return invalidArgument("invalid CA certificate: give a PEM file of up to %d KB", maxFollowCA>>10)
	}

	if err := s.checkReport(); err != nil {
		return err
	}
	return s.normalizeFiles()
}

func (s *FollowSpec) normalizeFiles() error {
	texts := slices.Concat(s.Files, s.EnvFiles, s.Profiles)
	isLong := func(text string) bool { return len(text) > maxFollowText }
	if len(texts) > maxFollowPaths || slices.ContainsFunc(texts, isLong) {
		return invalidArgument("give at most %d files and profiles, of %d bytes each", maxFollowPaths, maxFollowText)
	}

	for _, names := range [][]string{s.Files, s.EnvFiles} {
		for i, name := range names {
			names[i] = path.Clean(name)
			if name == "" || names[i] == "-" || !fs.ValidPath(names[i]) {
				return invalidArgument("invalid file %q: give a path in the repository, from its top", name)
			}
		}
	}
	return nil
}

// BranchPrefix begins the full name of a branch. A fork's pull request has another.
const BranchPrefix = "refs/heads/"

// MatchesBranch reports whether a branch fits a pattern, in which a star stands for any text, also with slashes.
func MatchesBranch(pattern, branch string) bool {
	matches, _ := path.Match(strings.ReplaceAll(pattern, "/", ":"), strings.ReplaceAll(branch, "/", ":"))
	return matches
}

// ForBranch returns the record by which the stack's preview of that name follows a branch.
func (f *Follow) ForBranch(name, branch string) *Follow {
	spec := deepCopy(f.Spec)
	spec.Ref, spec.HookSecret, spec.Unfenced = BranchPrefix+branch, "", false
	spec.Previews, spec.WithData = "", false

	return &Follow{
		ID:        PreviewStack(f.ID, name),
		Spec:      spec,
		Owner:     f.Owner,
		PreviewOf: f.ID,
		Status:    FollowStatus{HostKey: f.Status.HostKey},
	}
}

// Branch returns that of a record from [Follow.ForBranch].
func (f *Follow) Branch() string { return strings.TrimPrefix(f.Spec.Ref, BranchPrefix) }

// Subject returns the stack as both name and stack.
func (f *Follow) Subject() (name, stack string) { return f.ID, f.ID }

func (*Follow) Kind() Kind                 { return KindFollow }
func (f *Follow) Key() string              { return f.ID }
func (f *Follow) GetMeta() *swarm.Meta     { return &f.Meta }
func (f *Follow) GetStateVersion() *uint64 { return &f.StateVersion }
func (f *Follow) Clone() Object            { return deepCopy(f) }

// MergeState copies the state part of another version of the record.
func (f *Follow) MergeState(from Object) {
	f.Status = from.(*Follow).Status
	f.Attempts = from.(*Follow).Attempts
}
