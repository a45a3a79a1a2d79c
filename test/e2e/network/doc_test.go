// Package network_test tests overlay networks, published ports, firewalls, DNS and the reverse proxy.
package network_test
