package machines

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"runtime"
	"strings"

	"github.com/docker/cli/cli/streams"
	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/lib/release"
	"shoal.dev/shoal/internal/lib/release/publisher"
)

// latest is the value of --to that lets the site name the version.
const latest = "latest"

// download is a release on the publisher's site. Its source is a temporary directory, which gets the archives that
// nodes need. Nothing else in Shoal asks the site.
type download struct {
	publisher publisher.Publisher
	checksums publisher.Checksums
	source    *source
}

// startDownload interprets --to, and fetches the release's signed list.
func startDownload(ctx context.Context, to string) (*download, error) {
	version := strings.TrimPrefix(to, "v")
	if to != latest && !publisher.IsVersion(version) {
		return nil, fmt.Errorf(`invalid --to %q: write "latest", or a version such as 1.2.3`, to)
	}

	p, err := loadDownloadSite()
	if err != nil {
		return nil, err
	}

	if to == latest {
		version, err = p.Latest(ctx)
		if err != nil {
			return nil, err
		}
	}

	if err := checkInstallable(version); err != nil {
		return nil, err
	}

	sums, err := p.FetchChecksums(ctx, version)
	if err != nil {
		return nil, errorOn("release "+version, err)
	}

	dir, err := os.MkdirTemp("", "shoal-release")
	if err != nil {
		return nil, err
	}

	src := &source{dir: dir, version: version, checksums: func() (publisher.Checksums, error) { return sums, nil }}
	return &download{publisher: p, checksums: sums, source: src}, nil
}

// loadDownloadSite returns the publisher, if it has all that a download needs.
func loadDownloadSite() (publisher.Publisher, error) {
	const wayOut = "use --from with a release's files, or name a site and its keys in the file\n" +
		"that " + publisher.Variable + " points to"

	p, err := publisher.Load()
	switch {
	case err != nil:
		return p, err
	case p.Site == "":
		return p, errors.New("--to needs a download site, and this client knows none\n" + wayOut)
	case len(p.Keys) == 0:
		return p, errors.New("--to needs a key to check the download with, and this client has none\n" + wayOut)
	}

	return p, nil
}

// checkLatest refuses a `latest` below a version that is known to exist, even with --downgrade: whoever controls the
// site could name an old release, with its true signature and its faults.
func checkLatest(version string, nodes []swarm.Node) error {
	newest, holder := release.Version(), "this client"
	for _, n := range nodes {
		if !isDowngrade(newest, nodeVersion(n)) {
			newest, holder = nodeVersion(n), nodeName(n)
		}
	}

	if !isDowngrade(newest, version) {
		return nil
	}

	return fmt.Errorf("the site's latest version is %s, but %s has %s\n"+
		"The site may be out of date. If you want that version, name it: --to %[1]s", version, holder, newest)
}

// checkOffered returns nil if the release has an archive for an architecture.
func (d *download) checkOffered(arch string) error {
	if d.checksums[d.source.fileName(arch, release.Archive)] == "" {
		return fmt.Errorf("release %s has no archive for %s", d.source.version, arch)
	}

	return nil
}

// fetchArchive puts the archive for an architecture into the source, unless it is there.
func (d *download) fetchArchive(ctx context.Context, arch string, out *streams.Out) error {
	if err := d.checkOffered(arch); err != nil {
		return err
	}

	name := d.source.fileName(arch, release.Archive)
	f, err := os.OpenFile(filepath.Join(d.source.dir, name), os.O_CREATE|os.O_EXCL|os.O_WRONLY, 0o600)
	if errors.Is(err, os.ErrExist) {
		return nil
	}
	if err != nil {
		return err
	}

	meter := downloadMeter{out: out, isTerminal: out.IsTerminal(), title: "Downloading " + name}
	err = d.publisher.Download(ctx, d.source.version, name, d.checksums, f, meter.show)
	meter.end()
	return cmp.Or(err, f.Close())
}

// downloadMeter prints how far a download is: on a terminal in one line, and elsewhere in a line for each 10 MB.
type downloadMeter struct {
	out        io.Writer
	isTerminal bool
	title      string
	next       int64 // bytes at which to print again
	line       string
}

func (m *downloadMeter) show(done, total int64) {
	const megabyte = 1_000_000
	if done < m.next && done != total {
		return
	}

	line := fmt.Sprintf("%s: %d MB", m.title, done/megabyte)
	if total > 0 {
		line = fmt.Sprintf("%s: %d of %d MB", m.title, done/megabyte, total/megabyte)
	}

	format, step := "%s\n", int64(10*megabyte)
	if m.isTerminal {
		format, step = "\r%s", megabyte
	}
	if line != m.line {
		fmt.Fprintf(m.out, format, line)
	}

	m.line, m.next = line, (done/step+1)*step
}

func (m *downloadMeter) end() {
	if m.isTerminal && m.line != "" {
		fmt.Fprintln(m.out)
	}
}

// adviseOnClient says how to replace this client if the release is newer, since `up` would go on installing the
// client's own version. It does nothing for a nil download.
func (d *download) adviseOnClient(out io.Writer) {
	if d == nil || !isDowngrade(d.source.version, release.Version()) || IsNodesClient() {
		return
	}

	fmt.Fprintf(out, "This client is still %s, and so is what `shoal up` installs.\n", release.Version())
	if runtime.GOOS == "windows" {
		bundle := release.ClientFileName(d.source.version, runtime.GOOS, runtime.GOARCH)
		fmt.Fprintf(out, "To replace it, unpack:\n    %s\n", d.publisher.FileURL(d.source.version, bundle))
		return
	}

	fmt.Fprintf(out, "To replace it, run:\n    curl -fsSL %s/install.sh | sh -s -- %s\n",
		d.publisher.Site, d.source.version)
}

// IsNodesClient reports whether this client came with a daemon, and so is replaced together with that.
func IsNodesClient() bool {
	dir, err := clientDir()
	if err == nil {
		_, err = os.Stat(filepath.Join(dir, "shoald"))
	}

	return err == nil
}

// removeFiles deletes what was fetched. It does nothing for a nil download.
func (d *download) removeFiles() {
	if d != nil {
		os.RemoveAll(d.source.dir)
	}
}
