package retire

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net"
	"net/http"

	"github.com/moby/moby/client"

	"shoal.dev/shoal/internal/cluster/shoalapi"
)

// maxListSize is the read limit for a list, in bytes.
const maxListSize = 64 << 20

// FetchVerdicts returns the verdict on each service, by its ID.
func FetchVerdicts(ctx context.Context, api client.APIClient) (map[string]shoalapi.Verdict, error) {
	list, err := fetchList[shoalapi.Verdict](ctx, api, shoalapi.PathVerdicts)
	if err != nil {
		return nil, fmt.Errorf("checking the services: %w", err)
	}

	byID := make(map[string]shoalapi.Verdict, len(list))
	for _, v := range list {
		byID[v.ID] = v
	}
	return byID, nil
}

// fetchList gets a list from one of Shoal's own routes.
func fetchList[T any](ctx context.Context, api client.APIClient, path string) (list []T, err error) {
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()

	req, err := http.NewRequestWithContext(ctx, http.MethodGet, "http://shoald"+path, nil)
	if err != nil {
		return nil, err
	}

	dial := api.Dialer()
	transport := &http.Transport{
		DialContext:       func(ctx context.Context, _, _ string) (net.Conn, error) { return dial(ctx) },
		DisableKeepAlives: true,
	}
	resp, err := transport.RoundTrip(req)
	if err != nil {
		return nil, err
	}
	defer resp.Body.Close()

	if resp.StatusCode != http.StatusOK {
		return nil, fmt.Errorf("the daemon answered %s", resp.Status)
	}

	err = json.NewDecoder(io.LimitReader(resp.Body, maxListSize)).Decode(&list)
	return list, err
}
