// Three Go clients against one broker: each check is one word on the command line and exits 0 when it holds.
//
//	go-client BOOTSTRAP NAME CHECK
package main

import (
	"bufio"
	"context"
	"crypto/tls"
	"crypto/x509"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/IBM/sarama"
	"github.com/segmentio/kafka-go"
	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/sasl/oauth"
	"github.com/twmb/franz-go/pkg/sasl/plain"
	"github.com/twmb/franz-go/pkg/sasl/scram"
)

const count = 1000

var (
	bootstrap, name string
	ctx, cancel     = context.WithTimeout(context.Background(), 180*time.Second)
)

func must(err error) {
	if err != nil {
		fmt.Fprintln(os.Stderr, err)
		os.Exit(1)
	}
}

func expect(ok bool, format string, args ...any) {
	if !ok {
		must(fmt.Errorf(format, args...))
	}
}

func value(n int) []byte { return []byte(fmt.Sprintf("value-%d", n)) }

// Counts values; every one of them must come exactly once.
type tally struct {
	sync.Mutex
	seen map[string]int
}

func (t *tally) add(v []byte) int {
	t.Lock()
	defer t.Unlock()
	if t.seen == nil {
		t.seen = map[string]int{}
	}
	t.seen[string(v)]++
	return len(t.seen)
}

func (t *tally) complete() {
	for n := range count {
		expect(t.seen[string(value(n))] == 1, "value %d came %d times", n, t.seen[string(value(n))])
	}
}

func franz(opts ...kgo.Opt) *kgo.Client {
	client, err := kgo.NewClient(append([]kgo.Opt{kgo.SeedBrokers(bootstrap)}, opts...)...)
	must(err)
	return client
}

type credentials struct {
	Mechanism, User, Password, JWT, CA, Identity string
	IsToken                                      bool
}

func (login credentials) franzOptions() (opts []kgo.Opt) {
	salted := scram.Auth{User: login.User, Pass: login.Password, IsToken: login.IsToken}
	switch login.Mechanism {
	case "PLAIN":
		opts = append(opts, kgo.SASL(plain.Auth{User: login.User, Pass: login.Password}.AsMechanism()))
	case "SCRAM-SHA-256":
		opts = append(opts, kgo.SASL(salted.AsSha256Mechanism()))
	case "SCRAM-SHA-512":
		opts = append(opts, kgo.SASL(salted.AsSha512Mechanism()))
	case "OAUTHBEARER":
		opts = append(opts, kgo.SASL(oauth.Auth{Token: login.JWT}.AsMechanism()))
	}
	if login.CA != "" {
		ca, err := os.ReadFile(login.CA)
		must(err)
		config := &tls.Config{RootCAs: x509.NewCertPool()}
		config.RootCAs.AppendCertsFromPEM(ca)
		if login.Identity != "" {
			identity, err := tls.LoadX509KeyPair(login.Identity, login.Identity)
			must(err)
			config.Certificates = []tls.Certificate{identity}
		}
		opts = append(opts, kgo.DialTLSConfig(config))
	}
	return opts
}

// Logs in with the settings on standard input, produces a record, and prints the size of the topic's first record.
func franzLogin() {
	var login credentials
	must(json.NewDecoder(os.Stdin).Decode(&login))
	client := franz(append(login.franzOptions(), kgo.DefaultProduceTopic(name), kgo.ConsumeTopics(name), kgo.ConsumeResetOffset(kgo.NewOffset().AtStart()))...)
	defer client.Close()
	// A producer retries a failed login until its deadline, whereas Ping returns the error.
	must(client.Ping(ctx))
	must(client.ProduceSync(ctx, kgo.StringRecord("franz-go")).FirstErr())
	fetches := client.PollRecords(ctx, 1)
	must(fetches.Err())
	fmt.Println(len(fetches.Records()[0].Value))
}

func franzProduce() {
	for _, codec := range []kgo.CompressionCodec{kgo.NoCompression(), kgo.GzipCompression(), kgo.SnappyCompression(), kgo.Lz4Compression(), kgo.ZstdCompression()} {
		client := franz(kgo.DefaultProduceTopic(name), kgo.ProducerBatchCompression(codec))
		for n := range count {
			client.Produce(ctx, &kgo.Record{Value: value(n), Key: []byte("k"), Headers: []kgo.RecordHeader{{Key: "h", Value: []byte("v")}}}, func(_ *kgo.Record, err error) { must(err) })
		}
		must(client.Flush(ctx))
		client.Close()
	}
	client := franz(kgo.ConsumeTopics(name), kgo.ConsumeResetOffset(kgo.NewOffset().AtStart()))
	defer client.Close()
	seen := map[string]int{}
	for total := 0; total < 5*count; {
		fetches := client.PollFetches(ctx)
		must(fetches.Err())
		fetches.EachRecord(func(r *kgo.Record) { seen[string(r.Value)]++; total++ })
	}
	for n := range count {
		expect(seen[string(value(n))] == 5, "value %d came %d times", n, seen[string(value(n))])
	}
}

// Commits what was polled: again where the group is on its way from one generation to the next, of which the member need not have heard.
func commit(member *kgo.Client) {
	for {
		err := member.CommitUncommittedOffsets(ctx)
		if !errors.Is(err, kerr.RebalanceInProgress) && !errors.Is(err, kerr.IllegalGeneration) {
			must(err)
			return
		}
		time.Sleep(20 * time.Millisecond)
	}
}

func franzGroup() {
	producer := franz(kgo.DefaultProduceTopic(name))
	for n := range count {
		producer.Produce(ctx, &kgo.Record{Value: value(n)}, func(_ *kgo.Record, err error) { must(err) })
	}
	must(producer.Flush(ctx))
	producer.Close()
	var all tally
	var done sync.WaitGroup
	ended, end := context.WithCancel(ctx)
	for range 2 {
		done.Add(1)
		go func() {
			defer done.Done()
			member := franz(kgo.ConsumerGroup(name+"-g"), kgo.ConsumeTopics(name), kgo.Balancers(kgo.CooperativeStickyBalancer()),
				kgo.ConsumeResetOffset(kgo.NewOffset().AtStart()), kgo.DisableAutoCommit(), kgo.BlockRebalanceOnPoll(), kgo.HeartbeatInterval(300*time.Millisecond))
			for ended.Err() == nil {
				fetches := member.PollFetches(ended)
				fetches.EachRecord(func(r *kgo.Record) {
					if all.add(r.Value) == count {
						end()
					}
				})
				commit(member)
				member.AllowRebalance()
			}
			member.Close()
		}()
	}
	done.Wait()
	must(ctx.Err())
	all.complete()
	admin := kadm.NewClient(franz())
	defer admin.Close()
	offsets, err := admin.FetchOffsets(ctx, name+"-g")
	must(err)
	var sum int64
	offsets.Each(func(o kadm.OffsetResponse) { sum += o.At })
	expect(sum == count, "committed %d of %d", sum, count)
}

func franzTxn() {
	producer := franz(kgo.TransactionalID(name), kgo.DefaultProduceTopic(name))
	for n := range 20 {
		must(producer.BeginTransaction())
		producer.Produce(ctx, &kgo.Record{Value: value(n)}, func(_ *kgo.Record, err error) { must(err) })
		must(producer.Flush(ctx))
		must(producer.EndTransaction(ctx, kgo.TransactionEndTry(n%2 == 0)))
	}
	producer.Close()
	// Reads what is committed, writes it on with the offsets, and stops when each has been there once.
	session, err := kgo.NewGroupTransactSession(kgo.SeedBrokers(bootstrap), kgo.TransactionalID(name+"-session"), kgo.ConsumerGroup(name+"-g"),
		kgo.ConsumeTopics(name), kgo.DefaultProduceTopic(name+"-made"), kgo.AllowAutoTopicCreation(), kgo.FetchIsolationLevel(kgo.ReadCommitted()),
		kgo.ConsumeResetOffset(kgo.NewOffset().AtStart()), kgo.RequireStableFetchOffsets())
	must(err)
	var all tally
	for seen := 0; seen < 10; {
		fetches := session.PollFetches(ctx)
		must(fetches.Err())
		must(session.Begin())
		fetches.EachRecord(func(r *kgo.Record) {
			seen = all.add(r.Value)
			session.Produce(ctx, &kgo.Record{Value: r.Value}, func(_ *kgo.Record, err error) { must(err) })
		})
		committed, err := session.End(ctx, kgo.TryCommit)
		must(err)
		expect(committed, "a transaction of the session was aborted")
	}
	session.Close()
	for n := range 20 {
		expect(all.seen[string(value(n))] == 1-n%2, "value %d came %d times", n, all.seen[string(value(n))])
	}
}

func franzAdmin() {
	admin := kadm.NewClient(franz())
	defer admin.Close()
	made := name + "-made"
	_, err := admin.CreateTopic(ctx, 3, 1, map[string]*string{"retention.ms": kadm.StringPtr("60000")}, made)
	must(err)
	topics, err := admin.ListTopics(ctx, made)
	must(err)
	expect(len(topics[made].Partitions) == 3, "%v", topics)
	configs, err := admin.DescribeTopicConfigs(ctx, made)
	must(err)
	found := false
	for _, c := range configs[0].Configs {
		found = found || c.Key == "retention.ms" && *c.Value == "60000"
	}
	expect(found, "retention.ms is not 60000")
	ends, err := admin.ListEndOffsets(ctx, made)
	must(err)
	must(ends.Error())
	_, err = admin.CreatePartitions(ctx, 2, made)
	must(err)
	_, err = admin.DescribeGroups(ctx, name+"-none")
	must(err)
	meta, err := admin.BrokerMetadata(ctx)
	must(err)
	expect(len(meta.Brokers) == 1 && meta.Cluster != "", "%v", meta)
	_, err = admin.DeleteTopics(ctx, made)
	must(err)
}

type saramaGroup struct {
	tally
	end context.CancelFunc
}

func (g *saramaGroup) Setup(sarama.ConsumerGroupSession) error   { return nil }
func (g *saramaGroup) Cleanup(sarama.ConsumerGroupSession) error { return nil }
func (g *saramaGroup) ConsumeClaim(session sarama.ConsumerGroupSession, claim sarama.ConsumerGroupClaim) error {
	for message := range claim.Messages() {
		session.MarkMessage(message, "")
		if g.add(message.Value) == count {
			session.Commit()
			g.end()
		}
	}
	return nil
}

func saramaAll() {
	config := sarama.NewConfig()
	config.Version = sarama.V4_0_0_0
	config.Producer.Return.Successes = true
	config.Producer.RequiredAcks = sarama.WaitForAll
	config.Producer.Idempotent = true
	config.Net.MaxOpenRequests = 1
	config.Producer.Compression = sarama.CompressionZSTD
	config.Consumer.Offsets.Initial = sarama.OffsetOldest
	producer, err := sarama.NewSyncProducer([]string{bootstrap}, config)
	must(err)
	messages := []*sarama.ProducerMessage{}
	for n := range count {
		messages = append(messages, &sarama.ProducerMessage{Topic: name, Value: sarama.ByteEncoder(value(n))})
	}
	must(producer.SendMessages(messages))
	must(producer.Close())
	group, err := sarama.NewConsumerGroup([]string{bootstrap}, name+"-g", config)
	must(err)
	ended, end := context.WithCancel(ctx)
	handler := &saramaGroup{end: end}
	for ended.Err() == nil {
		if err := group.Consume(ended, []string{name}, handler); err != nil && !errors.Is(err, context.Canceled) {
			must(err)
		}
	}
	must(group.Close())
	must(ctx.Err())
	handler.complete()
	admin, err := sarama.NewClusterAdmin([]string{bootstrap}, config)
	must(err)
	defer admin.Close()
	must(admin.CreateTopic(name+"-made", &sarama.TopicDetail{NumPartitions: 2, ReplicationFactor: 1}, false))
	groups, err := admin.ListConsumerGroups()
	must(err)
	_, listed := groups[name+"-g"]
	expect(listed, "the group is not listed")
	must(admin.DeleteTopic(name + "-made"))
	must(admin.DeleteConsumerGroup(name + "-g"))
}

func kafkaGo() {
	writer := &kafka.Writer{Addr: kafka.TCP(bootstrap), Topic: name, RequiredAcks: kafka.RequireAll, BatchTimeout: 5 * time.Millisecond, Compression: kafka.Lz4}
	messages := []kafka.Message{}
	for n := range count {
		messages = append(messages, kafka.Message{Value: value(n)})
	}
	must(writer.WriteMessages(ctx, messages...))
	must(writer.Close())
	reader := kafka.NewReader(kafka.ReaderConfig{Brokers: []string{bootstrap}, GroupID: name + "-g", Topic: name, StartOffset: kafka.FirstOffset, MaxWait: 50 * time.Millisecond, CommitInterval: 0})
	var all tally
	for n := 0; n < count; n = len(all.seen) {
		message, err := reader.ReadMessage(ctx)
		must(err)
		all.add(message.Value)
	}
	must(reader.Close())
	all.complete()
}

// A reader that starts before its topic exists creates it when it computes the assignment.
func kafkaGoReaderFirst() {
	group, err := kafka.NewConsumerGroup(kafka.ConsumerGroupConfig{ID: name + "-g", Brokers: []string{bootstrap}, Topics: []string{name}, WatchPartitionChanges: true, PartitionWatchInterval: 100 * time.Millisecond, JoinGroupBackoff: 100 * time.Millisecond})
	must(err)
	assigned, stop := context.WithTimeout(ctx, 30*time.Second)
	defer stop()
	for {
		generation, err := group.Next(assigned)
		expect(assigned.Err() == nil, "the reader got no partitions; last error: %v", err)
		if err == nil && len(generation.Assignments[name]) > 0 {
			break
		}
	}
	must(group.Close())
}

// The load of a bulk producer. rig/bulk.py describes the input and the output.
type bulkLoad struct {
	name, acks                  string
	valueBytes, window, pauseMs int
	isStopped                   atomic.Bool
}

func readBulkLoad() *bulkLoad {
	load, input := &bulkLoad{}, bufio.NewReader(os.Stdin)
	_, err := fmt.Fscanln(input, &load.name, &load.valueBytes, &load.window, &load.pauseMs, &load.acks)
	must(err)
	go func() {
		io.Copy(io.Discard, input)
		load.isStopped.Store(true)
	}()
	return load
}

// Waits for the load's pause, and returns the key and the value of a record.
func (load *bulkLoad) record(sequence int) ([]byte, []byte) {
	time.Sleep(time.Duration(load.pauseMs) * time.Millisecond)
	return fmt.Appendf(nil, "%s:%d", load.name, sequence), make([]byte, load.valueBytes)
}

func reportSend(sequence int, err error) {
	if err == nil {
		fmt.Println(sequence)
	} else {
		fmt.Printf("%d %q\n", sequence, err)
	}
}

func saramaBulk() {
	load, config := readBulkLoad(), sarama.NewConfig()
	config.Producer.Return.Successes = true
	if load.acks == "all" {
		config.Producer.RequiredAcks = sarama.WaitForAll
	}
	producer, err := sarama.NewAsyncProducer(strings.Split(bootstrap, ","), config)
	must(err)
	window := make(chan struct{}, load.window)
	go func() {
		for message := range producer.Successes() {
			reportSend(message.Metadata.(int), nil)
			<-window
		}
	}()
	go func() {
		for failure := range producer.Errors() {
			reportSend(failure.Msg.Metadata.(int), failure.Err)
			<-window
		}
	}()
	for sequence := 0; !load.isStopped.Load(); sequence++ {
		window <- struct{}{}
		key, value := load.record(sequence)
		producer.Input() <- &sarama.ProducerMessage{Topic: name, Key: sarama.ByteEncoder(key), Value: sarama.ByteEncoder(value), Metadata: sequence}
	}
	// The whole window is free once every send has been reported.
	for range load.window {
		window <- struct{}{}
	}
	must(producer.Close())
}

// The Writer is synchronous by default, so each call writes one window.
func kafkaGoBulk() {
	load := readBulkLoad()
	// kafka-go refreshes its metadata only on a timer of up to 6 s, and a refresh at the stopped broker fails. Ten attempts last only 7 s.
	writer := &kafka.Writer{Addr: kafka.TCP(strings.Split(bootstrap, ",")...), Topic: name, MaxAttempts: 20}
	if load.acks == "all" {
		writer.RequiredAcks = kafka.RequireAll
	}
	for first := 0; !load.isStopped.Load(); first += load.window {
		messages := make([]kafka.Message, load.window)
		for n := range messages {
			messages[n].Key, messages[n].Value = load.record(first + n)
		}
		err := writer.WriteMessages(context.Background(), messages...)
		var each kafka.WriteErrors
		for n := range messages {
			if errors.As(err, &each) {
				reportSend(first+n, each[n])
			} else {
				reportSend(first+n, err)
			}
		}
	}
	must(writer.Close())
}

func main() {
	checks := map[string]func(){"franz-produce": franzProduce, "franz-group": franzGroup, "franz-admin": franzAdmin, "franz-txn": franzTxn, "franz-login": franzLogin, "franz-schemas": franzSchemas, "franz-share": franzShare, "sarama": saramaAll, "kafka-go": kafkaGo, "kafka-go-reader-first": kafkaGoReaderFirst, "sarama-bulk": saramaBulk, "kafka-go-bulk": kafkaGoBulk}
	if len(os.Args) != 4 || checks[os.Args[3]] == nil {
		fmt.Fprintln(os.Stderr, "go-client BOOTSTRAP NAME CHECK")
		os.Exit(2)
	}
	bootstrap, name = os.Args[1], os.Args[2]
	defer cancel()
	checks[os.Args[3]]()
}
