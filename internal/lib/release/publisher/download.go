package publisher

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"strings"
	"time"

	"golang.org/x/mod/semver"

	"shoal.dev/shoal/internal/lib/release"
)

const (
	// maxTextSize limits `latest`, a list of checksums and a signature, in bytes. A list takes 2,000.
	maxTextSize = 64 << 10
	// maxFileSize limits a file of a release, in bytes. An archive takes a tenth of it.
	maxFileSize = 512 << 20

	// stallTimeout limits the wait for a response, and for each next part of it.
	stallTimeout = 30 * time.Second
	// textTimeout and fileTimeout limit whole downloads. An archive needs a link of 15 kB/s.
	textTimeout = time.Minute
	fileTimeout = time.Hour

	maxRedirects = 10
)

var errNotFound = errors.New("the site has no such file")

// httpClient follows HTTPS_PROXY, HTTP_PROXY and NO_PROXY, as the default transport does.
var httpClient = &http.Client{CheckRedirect: checkRedirect}

// checkRedirect keeps a download on https, which is all that protects `latest`.
func checkRedirect(next *http.Request, via []*http.Request) error {
	switch {
	case via[0].URL.Scheme == "https" && next.URL.Scheme != "https":
		return errors.New("the site redirects from https to " + next.URL.Scheme)
	case len(via) >= maxRedirects:
		return errors.New("the site redirects in a circle")
	}

	return nil
}

// IsVersion reports whether text is a whole semantic version without a leading "v", and so is safe in a path.
func IsVersion(text string) bool {
	v := "v" + text
	return semver.IsValid(v) && semver.Canonical(v)+semver.Build(v) == v
}

// Latest returns the version that the site calls its newest. That is not signed: the caller must refuse a version older
// than one that it knows.
func (p Publisher) Latest(ctx context.Context) (string, error) {
	address := p.Site + "/" + release.LatestFile
	text, err := fetchText(ctx, address)
	if errors.Is(err, errNotFound) {
		return "", fmt.Errorf("%w\nA site that has only pre-releases needs a version", err)
	}
	if err != nil {
		return "", err
	}

	version := strings.TrimSpace(string(text))
	if !IsVersion(version) || semver.Prerelease("v"+version) != "" {
		return "", fmt.Errorf("%s names no release, but %.30q", address, version)
	}

	return version, nil
}

// FileURL returns where the site has a file of a version.
func (p Publisher) FileURL(version, name string) string {
	// S3 and its kin read a plus as a space.
	return p.Site + strings.ReplaceAll("/"+release.ReleasesDir+"/"+version+"/"+name, "+", "%2B")
}

// FetchChecksums returns the signed list of a version's files. It refuses that of another version.
func (p Publisher) FetchChecksums(ctx context.Context, version string) (Checksums, error) {
	list, err := fetchText(ctx, p.FileURL(version, release.ChecksumFile))
	if err != nil {
		return nil, err
	}

	signature, err := fetchText(ctx, p.FileURL(version, release.SignatureFile))
	if err != nil {
		return nil, fmt.Errorf("a download must be signed\n%w", err)
	}
	if err := p.Verify(list, signature); err != nil {
		return nil, err
	}

	sums := ParseChecksums(list)
	for name := range sums {
		if strings.HasPrefix(name, "shoal_"+version+"_") {
			return sums, nil
		}
	}

	return nil, fmt.Errorf("%s is signed, but for another version", release.ChecksumFile)
}

// Download writes a file of a version to w, and fails unless it matches sums. It calls progress with the bytes so far
// and those in all, which are -1 if the site does not say.
func (p Publisher) Download(
	ctx context.Context, version, name string, sums Checksums, w io.Writer, progress func(done, total int64),
) error {
	ctx, cancel := context.WithTimeoutCause(ctx, fileTimeout, fmt.Errorf("it took over %s", fileTimeout))
	defer cancel()

	address := p.FileURL(version, name)
	return fetch(ctx, address, maxFileSize, func(b *body) error {
		b.progress = progress
		matches, err := sums.Match(name, io.TeeReader(b, w))
		if err == nil && !matches {
			return fmt.Errorf("it does not match the signed %s", release.ChecksumFile)
		}

		return err
	})
}

func fetchText(ctx context.Context, address string) (text []byte, err error) {
	ctx, cancel := context.WithTimeoutCause(ctx, textTimeout, fmt.Errorf("it took over %s", textTimeout))
	defer cancel()

	err = fetch(ctx, address, maxTextSize, func(b *body) error {
		text, err = io.ReadAll(b)
		return err
	})
	return text, err
}

// fetch passes what an address holds to consume, up to limit bytes. Its errors name the address.
func fetch(ctx context.Context, address string, limit int64, consume func(*body) error) error {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)

	watchdog := time.AfterFunc(stallTimeout, func() { cancel(fmt.Errorf("nothing arrived for %s", stallTimeout)) })
	defer watchdog.Stop()

	resp, err := get(ctx, address)
	if err == nil {
		defer resp.Body.Close()
		err = consume(&body{response: resp, limit: limit, watchdog: watchdog})
	}
	if err == nil {
		return nil
	}

	if withAddress, ok := errors.AsType[*url.Error](err); ok {
		err = withAddress.Err
	}

	return fmt.Errorf("fetching %s:\n%w", address, cmp.Or(context.Cause(ctx), err))
}

func get(ctx context.Context, address string) (*http.Response, error) {
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, address, nil)
	if err != nil {
		return nil, err
	}

	req.Header.Set("User-Agent", "Shoal-Client/"+release.Version())
	req.Header.Set("Accept-Encoding", "identity") // so that the length is known
	resp, err := httpClient.Do(req)
	if err != nil {
		return nil, err
	}
	if resp.StatusCode == http.StatusOK {
		return resp, nil
	}

	resp.Body.Close()
	if resp.StatusCode == http.StatusNotFound {
		return nil, errNotFound
	}

	return nil, fmt.Errorf("the site answers %d %s", resp.StatusCode, http.StatusText(resp.StatusCode))
}

// body reads a response up to a limit, and puts off the watchdog while it arrives.
type body struct {
	response *http.Response
	limit    int64
	watchdog *time.Timer
	progress func(done, total int64) // may be nil
	done     int64
}

func (b *body) Read(p []byte) (int, error) {
	n, err := b.response.Body.Read(p)
	b.watchdog.Reset(stallTimeout)
	b.done += int64(n)
	if b.progress != nil {
		b.progress(b.done, b.response.ContentLength)
	}

	switch {
	case max(b.done, b.response.ContentLength) > b.limit:
		return 0, fmt.Errorf("it is larger than %d bytes", b.limit)
	case errors.Is(err, io.ErrUnexpectedEOF):
		return n, fmt.Errorf("the download was cut off after %d bytes", b.done)
	}

	return n, err
}
