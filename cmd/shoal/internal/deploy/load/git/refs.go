package git

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"

	"github.com/go-git/go-git/v5/plumbing"
	"github.com/go-git/go-git/v5/plumbing/format/pktline"
	"github.com/go-git/go-git/v5/plumbing/protocol/packp/capability"

	"shoal.dev/shoal/internal/cluster"
)

const (
	// maxAdvertisement is in bytes, and holds about a million refs.
	maxAdvertisement = 64 << 20
	// peeledSuffix marks the line with the commit behind an annotated tag.
	peeledSuffix = "^{}"
)

var errNoRefs = errors.New("the server's answer is no list of refs: check the URL")

// advertisement holds what a server says first.
type advertisement struct {
	capabilities *capability.List
	objects      map[string]string // by the ref's full name
	patterns     []string          // of further branches to keep
}

// fullNames returns the names that a user's ref may stand for, the preferred first.
func fullNames(ref string) []string {
	return []string{cmp.Or(ref, "HEAD"), "refs/heads/" + ref, "refs/tags/" + ref}
}

// readAdvertisement keeps only the given refs, which may be patterns of branches. A forge lists one for every pull
// request that there ever was.
func readAdvertisement(r io.Reader, refs []string) (*advertisement, error) {
	a := &advertisement{capabilities: capability.NewList(), objects: map[string]string{}}
	for _, ref := range refs {
		if strings.Contains(ref, "*") {
			a.patterns = append(a.patterns, ref)
		}
		for _, name := range fullNames(ref) {
			a.objects[name], a.objects[name+peeledSuffix] = "", ""
		}
	}

	inPreamble := false // which a server has over HTTP
	lines := pktline.NewScanner(io.LimitReader(r, maxAdvertisement))
	for lines.Scan() {
		switch line := bytes.TrimSuffix(lines.Bytes(), []byte("\n")); {
		case bytes.HasPrefix(line, []byte("# service=")):
			inPreamble = true
		case len(line) == 0 && inPreamble:
			inPreamble = false
		case len(line) == 0:
			return a, nil
		default:
			a.add(line)
		}
	}

	if refusal, ok := errors.AsType[*pktline.ErrorLine](lines.Err()); ok {
		return nil, fmt.Errorf("the server says: %.200s", refusal.Text)
	}
	return nil, errNoRefs
}

func (a *advertisement) add(line []byte) {
	line, capabilities, ok := bytes.Cut(line, []byte{0})
	if ok && a.capabilities.IsEmpty() {
		_ = a.capabilities.Decode(capabilities) // those that it has not read are not used
	}

	id, name, _ := bytes.Cut(line, []byte(" "))
	branch, isBranch := bytes.CutPrefix(name, []byte(cluster.BranchPrefix))
	matches := func(pattern string) bool { return cluster.MatchesBranch(pattern, string(branch)) }
	if _, isWanted := a.objects[string(name)]; isWanted || isBranch && slices.ContainsFunc(a.patterns, matches) {
		a.objects[string(name)] = string(id)
	}
}

// listBranches returns the sorted branches that match a pattern, but for the one that the ref stands for.
func (a *advertisement) listBranches(pattern, ref string) (branches []string) {
	for name, id := range a.objects {
		isDefault := ref == "" && slices.Contains(a.capabilities.Get(capability.SymRef), "HEAD:"+name)
		branch, isBranch := strings.CutPrefix(name, cluster.BranchPrefix)
		if isBranch && id != "" && cluster.MatchesBranch(pattern, branch) && !isDefault && ref != branch && ref != name {
			branches = append(branches, branch)
		}
	}

	slices.Sort(branches)
	return branches
}

// resolve returns the object that a ref names, and the commit behind that.
func (a *advertisement) resolve(ref string) (tip, commit string, err error) {
	for _, name := range fullNames(ref) {
		tip = a.objects[name]
		if tip == "" {
			continue
		}

		commit = cmp.Or(a.objects[name+peeledSuffix], tip)
		if !plumbing.IsHash(tip) || !plumbing.IsHash(commit) {
			return "", "", errors.New("the repository's IDs are not SHA-1, and no others are supported")
		}
		return tip, commit, nil
	}

	if ref == "" {
		return "", "", errors.New("the repository has no default branch: push to it, or give URL#BRANCH")
	}
	return "", "", fmt.Errorf("the repository has no branch or tag %s: push it, or follow another%s", ref, a.nameDefault())
}

// nameDefault returns ", such as main" if the server has named its default branch.
func (a *advertisement) nameDefault() string {
	for _, link := range a.capabilities.Get(capability.SymRef) {
		if branch, ok := strings.CutPrefix(link, "HEAD:refs/heads/"); ok {
			return fmt.Sprintf(", such as %.100s", branch)
		}
	}
	return ""
}
