package console

import (
	"context"
	"net/http"
	"net/netip"
	"strings"

	"shoal.dev/shoal/internal/cluster/httproute"
	"shoal.dev/shoal/internal/cluster/shoalapi"
)

func beginMaintenance(ctx context.Context, c *call) (string, error) {
	allowed := []netip.Prefix{}
	for entry := range strings.FieldsSeq(strings.ReplaceAll(c.input.Addresses, ",", " ")) {
		subnet, err := httproute.ParseSubnet(entry)
		if err != nil {
			return "", invalidArgument("%s", err)
		}
		allowed = append(allowed, subnet)
	}

	request := shoalapi.StackMaintenanceRequest{IsOn: true, Page: c.input.Page, Allow: &allowed}
	return c.target.name + " is in maintenance", c.setMaintenance(ctx, request)
}

func endMaintenance(ctx context.Context, c *call) (string, error) {
	return c.target.name + " is no longer in maintenance", c.setMaintenance(ctx, shoalapi.StackMaintenanceRequest{})
}

func (c *call) setMaintenance(ctx context.Context, request shoalapi.StackMaintenanceRequest) error {
	return c.api.do(ctx, http.MethodPost, shoalapi.PathStackMaintenance.For(c.target.name), request, nil)
}
