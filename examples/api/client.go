// A client of the fleet API: connecting, retries, errors, paging and watching. See docs/reference/api.md.
//
// usage: FLEET_TOKEN=... client HOST:PORT CA-FILE NEW-APP
package main

import (
	"context"
	"crypto/rand"
	"encoding/hex"
	"fmt"
	"log"
	"os"
	"time"

	"google.golang.org/genproto/googleapis/rpc/errdetails"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/status"

	fleet "example.com/client/fleetv1"
)

type bearer string

func (token bearer) GetRequestMetadata(context.Context, ...string) (map[string]string, error) {
	return map[string]string{"authorization": "Bearer " + string(token)}, nil
}

func (bearer) RequireTransportSecurity() bool { return true }

func connect(address, caFile, token string) *grpc.ClientConn {
	// Every control node has this name in its certificate. It is never resolved.
	tls, err := credentials.NewClientTLSFromFile(caFile, "control.fleet.internal")
	check(err)
	conn, err := grpc.Dial(address, grpc.WithTransportCredentials(tls),
		grpc.WithPerRPCCredentials(bearer(token)), grpc.WithUnaryInterceptor(retry))
	check(err)
	return conn
}

// Every attempt sends the same request id, so a write takes effect once.
func retry(ctx context.Context, method string, request, reply interface{}, conn *grpc.ClientConn,
	invoke grpc.UnaryInvoker, options ...grpc.CallOption) error {
	for attempt := 1; ; attempt++ {
		limited, cancel := context.WithTimeout(ctx, 15*time.Second)
		err := invoke(limited, method, request, reply, conn, options...)
		cancel()
		if code := status.Code(err); attempt == 5 || (code != codes.Unavailable && code != codes.DeadlineExceeded) {
			return err
		}
		delay := time.Second
		for _, detail := range status.Convert(err).Details() {
			if info, ok := detail.(*errdetails.RetryInfo); ok {
				delay = info.RetryDelay.AsDuration()
			}
		}
		time.Sleep(delay)
	}
}

func requestID() string {
	id := make([]byte, 16)
	_, err := rand.Read(id)
	check(err)
	return hex.EncodeToString(id)
}

func printError(err error) {
	var reason, hint string
	for _, detail := range status.Convert(err).Details() {
		switch detail := detail.(type) {
		case *errdetails.ErrorInfo:
			reason = detail.Reason
		case *fleet.ErrorDetail:
			hint = detail.Hint
		}
	}
	fmt.Printf("error %s: %s\n", reason, hint)
}

func check(err error) {
	if err != nil {
		log.Fatal(err)
	}
}

func main() {
	if len(os.Args) != 4 {
		log.Fatal("usage: client HOST:PORT CA-FILE NEW-APP")
	}
	conn, app := connect(os.Args[1], os.Args[2], os.Getenv("FLEET_TOKEN")), os.Args[3]
	defer conn.Close()
	apps, events := fleet.NewAppsClient(conn), fleet.NewEventsClient(conn)
	ctx, cancel := context.WithTimeout(context.Background(), 2*time.Minute)
	defer cancel()

	created, err := apps.Create(ctx, &fleet.CreateAppRequest{RequestId: requestID(), Name: app})
	check(err)
	fmt.Println("created", created.Receipt.App)

	if _, err := apps.Get(ctx, &fleet.GetAppRequest{App: app + "x"}); status.Code(err) == codes.NotFound {
		printError(err)
	}

	for pageToken := ""; ; {
		page, err := apps.List(ctx, &fleet.ListAppsRequest{PageSize: 1, PageToken: pageToken})
		check(err)
		for _, found := range page.Apps {
			fmt.Println("app", found.Name)
		}
		if pageToken = page.NextPageToken; pageToken == "" {
			break
		}
	}

	_, err = apps.SetLocked(ctx, &fleet.SetLockedRequest{RequestId: requestID(), App: app, On: true})
	check(err)
	// The stream starts with the events after the receipt, and stays open for new ones.
	stream, err := events.Watch(ctx, &fleet.WatchEventsRequest{
		Filter: &fleet.EventFilter{App: app}, AfterIndex: created.Receipt.LogIndex})
	check(err)
	event, err := stream.Recv()
	check(err)
	fmt.Printf("event %s of %s: %s\n", event.Kind, event.App, event.Text)
}
