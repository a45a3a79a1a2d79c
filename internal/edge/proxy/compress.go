package proxy

import (
	"cmp"
	"net/http"
	"slices"
	"strings"

	"github.com/klauspost/compress/gzhttp"
	"golang.org/x/net/http/httpguts"

	"shoal.dev/shoal/internal/cluster/httproute"
)

func compress(spec *httproute.Compress, next http.Handler) (http.HandlerFunc, error) {
	excluded := append([]string{"text/event-stream", "application/grpc"}, spec.ExcludedContentTypes...)
	compressible := func(contentType string) bool {
		matches := func(e string) bool { return strings.HasPrefix(strings.ToLower(contentType), strings.ToLower(e)) }
		return gzhttp.DefaultContentTypeFilter(contentType) && !slices.ContainsFunc(excluded, matches)
	}

	wrap, err := gzhttp.NewWrapper(
		gzhttp.MinSize(cmp.Or(spec.MinResponseBodyBytes, gzhttp.DefaultMinSize)),
		gzhttp.ContentTypeFilter(compressible),
		gzhttp.SetContentType(false),
	)
	if err != nil {
		return nil, err
	}

	compressed := wrap(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		input, x := &compressorInput{ResponseWriter: w}, exchangeOf(r)
		x.editors = append(x.editors, input.completeHeader)
		next.ServeHTTP(input, r)
	}))

	return func(w http.ResponseWriter, r *http.Request) {
		// The compressor holds back the headers until the body starts, which a stream's client may not wait for.
		isStream := r.Header["Upgrade"] != nil || r.Header.Get("Accept") == "text/event-stream" ||
			strings.HasPrefix(r.Header.Get("Content-Type"), "application/grpc")
		if isStream || forbidsTransforming(r.Header) {
			next.ServeHTTP(w, r)
			return
		}
		compressed(w, r)
	}, nil
}

func forbidsTransforming(h http.Header) bool {
	return httpguts.HeaderValuesContainsToken(h["Cache-Control"], "no-transform")
}

// compressorInput sees a response before the compressor, and keeps it from those whose bytes must stay as they are.
type compressorInput struct {
	http.ResponseWriter
	wasEncoded bool
}

func (c *compressorInput) Unwrap() http.ResponseWriter { return c.ResponseWriter }

func (c *compressorInput) WriteHeader(status int) {
	h := c.Header()
	c.wasEncoded = h.Get("Content-Encoding") != ""
	if status == http.StatusPartialContent || forbidsTransforming(h) {
		h.Set(gzhttp.HeaderNoCompression, "1")
	}
	c.ResponseWriter.WriteHeader(status)
}

// completeHeader weakens the ETag of a response that was compressed, since a strong one promises the same bytes.
func (c *compressorInput) completeHeader(h http.Header) {
	h.Del(gzhttp.HeaderNoCompression)
	if tag := h.Get("Etag"); !c.wasEncoded && h.Get("Content-Encoding") != "" && strings.HasPrefix(tag, `"`) {
		h.Set("Etag", "W/"+tag)
	}
}
