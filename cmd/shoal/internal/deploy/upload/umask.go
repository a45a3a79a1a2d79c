package upload

import (
	"bytes"
	"io/fs"
	"path"
	"path/filepath"
	"regexp"
	"slices"

	"shoal.dev/shoal/cmd/shoal/internal/deploy/source"
	"shoal.dev/shoal/internal/lib/textfile"
)

// This file tells a mode that somebody chose from one that a umask gave. Under the umask 077, both a private key and
// index.html have 0600: PostgreSQL needs the key to keep it, and nginx cannot read the page with it.

// maxKeySize is the size of the largest file that is searched for a private key, in bytes.
const maxKeySize = 64 << 10

var (
	webExtensions = []string{".html", ".htm", ".php", ".css", ".js"}
	// keyName matches the files that programs refuse if others can read them, and that have no PEM header.
	keyName = regexp.MustCompile(`(?i)(key|key[-_]?file|\.password|pgpass|\.cookie|^acme\.json|^\.netrc)$`)
)

// inferUmask returns the umask under which a new file gets this mode.
func inferUmask(mode fs.FileMode) fs.FileMode {
	umask := ^mode & 0o066
	return umask | umask&0o044>>2 // who may not read may not search
}

func isPrivate(mode fs.FileMode) bool       { return mode&0o004 == 0 }
func isWorldWritable(mode fs.FileMode) bool { return mode&0o002 != 0 }

// comesFromUmask reports whether an entry seems to have the mode with which it was created.
func (l *listing) comesFromUmask(e source.Entry, isTracked bool) bool {
	if !l.permissions.isAuthors(e) {
		return false
	}

	perm, umask := e.Mode.Perm(), l.permissions.umask
	isUsual := perm == 0o666&^umask || perm == 0o777&^umask
	switch {
	case isWorldWritable(perm): // a service may rely on it, whatever its cause
		return isUsual && isTracked
	case isPrivate(perm):
		hidesSite := l.isHiddenSite && perm&0o600 == 0o600
		return (isUsual || hidesSite) && !l.isKey(e)
	}
	return isUsual
}

// hidesWebPage reports whether the source has a page that a web server's user could not read. Such a site was created
// under a strict umask, even if the Compose file was not.
func (l *listing) hidesWebPage(top source.Entry) bool {
	isHidden := map[string]bool{".": isPrivate(top.Mode)}
	for _, e := range l.tree.Entries {
		isHidden[e.Path] = isPrivate(e.Mode) || isHidden[path.Dir(e.Path)]
		if isHidden[e.Path] && slices.Contains(webExtensions, path.Ext(e.Path)) {
			return true
		}
	}
	return false
}

// isKey reports whether an entry is a private key, by its name or its content.
func (l *listing) isKey(e source.Entry) bool {
	switch {
	case !e.Mode.IsRegular(), slices.Contains(webExtensions, path.Ext(e.Path)):
		return false
	case keyName.MatchString(path.Base(e.Path)):
		return true
	}

	// A larger file is no key, and hashing reports an unreadable one.
	content, _ := textfile.ReadBytes(filepath.Join(l.tree.Root, e.Path), maxKeySize)
	return bytes.Contains(content, []byte("PRIVATE KEY-----\n")) || bytes.Contains(content, []byte("PRIVATE KEY-----\r"))
}
