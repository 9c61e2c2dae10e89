package main

import (
	"context"
	"fmt"

	"github.com/twmb/franz-go/pkg/kgo"
)

// A worker of the share group NAME on the topic NAME, which runs until it is killed. It prints the offset and the delivery count of each
// record, and rejects offset 1 the first time.
func franzShare() {
	client := franz(kgo.ShareGroup(name), kgo.ConsumeTopics(name))
	hasRejected := false
	for {
		fetches := client.PollFetches(context.Background())
		must(fetches.Err())
		fetches.EachRecord(func(record *kgo.Record) {
			status := kgo.AckAccept
			if record.Offset == 1 && !hasRejected {
				status, hasRejected = kgo.AckReject, true
			}
			record.Ack(status)
			fmt.Println(record.Offset, record.DeliveryCount())
		})
		must(client.FlushAcks(context.Background()))
	}
}
