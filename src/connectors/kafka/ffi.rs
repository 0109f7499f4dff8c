//! Safe wrappers for the calls of librdkafka that the crate `rdkafka` lacks, or offers only in an unusable
//! form: for example, only on a client that cannot log in with OAUTHBEARER.

#![allow(unsafe_code)]

use std::{
    ffi::{CStr, CString, c_char},
    ptr, slice,
};

use rdkafka::{
    TopicPartitionList, bindings as sys,
    consumer::{BaseConsumer, Consumer},
    error::RDKafkaErrorCode as Code,
    message::BorrowedMessage,
};

use super::{admin::absolute, client::Callbacks, errors::Failure};

type Result<T> = std::result::Result<T, Failure>;

const TIMEOUT_MS: i32 = 4_000;

/// The identity and size of a topic.
#[derive(Clone, Copy, Debug)]
pub(super) struct Topic {
    /// Differs after the topic is re-created. Brokers before Kafka 2.8 report 0.
    pub(super) id: u128,
    pub(super) partitions: usize,
}

/// An owned pointer to an object of librdkafka, with the destructor that is called on drop.
struct Owned<T>(*mut T, unsafe extern "C" fn(*mut T));

impl<T> Owned<T> {
    /// Takes ownership of an object. Returns `None` if it is null.
    ///
    /// # Safety
    /// `object` is null, or the caller owns it and `destroy` is its destructor.
    unsafe fn new(object: *mut T, destroy: unsafe extern "C" fn(*mut T)) -> Option<Self> {
        if object.is_null() { None } else { Some(Owned(object, destroy)) }
    }
}

impl<T> Drop for Owned<T> {
    fn drop(&mut self) {
        // SAFETY: by the contract of `new`.
        unsafe { (self.1)(self.0) }
    }
}

fn c_string(text: &str) -> Result<CString> {
    CString::new(text).map_err(|_| Code::InvalidTopic.into())
}

/// Turns an error code and its optional text into a `Result`.
///
/// # Safety
/// `reason` is null or a C string.
unsafe fn check(code: sys::rd_kafka_resp_err_t, reason: *const c_char) -> Result<()> {
    match Code::from(code) {
        Code::NoError => Ok(()),
        code if reason.is_null() => Err(code.into()),
        // SAFETY: by this function's contract.
        code => {
            Err(Failure { code, reason: unsafe { CStr::from_ptr(reason) }.to_string_lossy().into_owned() })
        }
    }
}

/// Calls an accessor that returns an array of pointers, and makes a slice of it.
///
/// # Safety
/// `get` returns null, or an array that lives for `'a` and whose length it stores in its argument.
unsafe fn array<'a, T>(get: impl FnOnce(*mut usize) -> *mut *const T) -> &'a [*const T] {
    let mut len = 0;
    let first = get(&raw mut len);
    // SAFETY: by this function's contract.
    if first.is_null() { &[] } else { unsafe { slice::from_raw_parts(first, len) } }
}

/// Sends an admin request, and waits for the event with its result.
fn request(
    client: &BaseConsumer<Callbacks>,
    send: impl FnOnce(*mut sys::rd_kafka_t, *mut sys::rd_kafka_AdminOptions_t, *mut sys::rd_kafka_queue_t),
) -> Result<Owned<sys::rd_kafka_event_t>> {
    let native = client.client().native_ptr();
    let mut reason = [0; 128];

    // SAFETY: the client is alive, each new object is paired with its destructor, and `reason` has the stated
    // length.
    unsafe {
        let queue =
            Owned::new(sys::rd_kafka_queue_new(native), sys::rd_kafka_queue_destroy).ok_or(Code::Fail)?;
        let options = sys::rd_kafka_AdminOptions_new(native, sys::rd_kafka_admin_op_t::RD_KAFKA_ADMIN_OP_ANY);
        let options = Owned::new(options, sys::rd_kafka_AdminOptions_destroy).ok_or(Code::Fail)?;
        let set = sys::rd_kafka_AdminOptions_set_request_timeout(
            options.0,
            TIMEOUT_MS,
            reason.as_mut_ptr(),
            reason.len(),
        );
        check(set, reason.as_ptr())?;

        send(native, options.0, queue.0);
        // The wait is longer than the request's own timeout, so that librdkafka's error can arrive first.
        let event =
            Owned::new(sys::rd_kafka_queue_poll(queue.0, 2 * TIMEOUT_MS), sys::rd_kafka_event_destroy)
                .ok_or(Code::OperationTimedOut)?;
        check(sys::rd_kafka_event_error(event.0), sys::rd_kafka_event_error_string(event.0))?;
        Ok(event)
    }
}

/// Describes a topic. Returns `None` if it does not exist.
pub(super) fn describe_topic(client: &BaseConsumer<Callbacks>, topic: &str) -> Result<Option<Topic>> {
    let name = c_string(topic)?;
    // SAFETY: librdkafka copies its arguments. The result and its parts belong to `event`, which outlives
    // their use.
    unsafe {
        let names = sys::rd_kafka_TopicCollection_of_topic_names([name.as_ptr()].as_mut_ptr(), 1);
        let names = Owned::new(names, sys::rd_kafka_TopicCollection_destroy).ok_or(Code::Fail)?;
        let event = request(client, |native, options, queue| {
            sys::rd_kafka_DescribeTopics(native, names.0, options, queue)
        })?;

        let result = sys::rd_kafka_event_DescribeTopics_result(event.0);
        let topics = array(|len| sys::rd_kafka_DescribeTopics_result_topics(result, len));
        let found = *topics.first().ok_or(Code::BadMessage)?;
        let error = sys::rd_kafka_TopicDescription_error(found);
        if !error.is_null() {
            match check(sys::rd_kafka_error_code(error), sys::rd_kafka_error_string(error)) {
                Err(Failure { code: Code::UnknownTopicOrPartition, .. }) => return Ok(None),
                other => other?,
            }
        }

        let id = sys::rd_kafka_TopicDescription_topic_id(found);
        let high = sys::rd_kafka_Uuid_most_significant_bits(id);
        let low = sys::rd_kafka_Uuid_least_significant_bits(id);
        Ok(Some(Topic {
            id: (u128::from(high.cast_unsigned()) << 64) | u128::from(low.cast_unsigned()),
            partitions: array(|len| sys::rd_kafka_TopicDescription_partitions(found, len)).len(),
        }))
    }
}

/// Creates a compacted topic of one partition, with the brokers' default replication factor, unless it
/// exists.
pub(super) fn create_compacted_topic(
    client: &BaseConsumer<Callbacks>,
    topic: &str,
    validate_only: bool,
) -> Result<()> {
    let name = c_string(topic)?;
    let mut reason = [0; 128];
    // The new topic has 1 partition, and -1 stands for the default replication factor.
    //
    // SAFETY: as in `describe_topic`; `reason` has the stated length.
    unsafe {
        let new = sys::rd_kafka_NewTopic_new(name.as_ptr(), 1, -1, reason.as_mut_ptr(), reason.len());
        let new = Owned::new(new, sys::rd_kafka_NewTopic_destroy).ok_or(Code::InvalidTopic)?;
        // The active segment is never compacted, so it is kept small.
        for (name, value) in [(c"cleanup.policy", c"compact"), (c"segment.bytes", c"67108864")] {
            check(sys::rd_kafka_NewTopic_set_config(new.0, name.as_ptr(), value.as_ptr()), ptr::null())?;
        }

        let event = request(client, |native, options, queue| {
            // This cannot fail: options of any operation take both 0 and 1.
            sys::rd_kafka_AdminOptions_set_validate_only(
                options,
                validate_only.into(),
                reason.as_mut_ptr(),
                reason.len(),
            );
            sys::rd_kafka_CreateTopics(native, [new.0].as_mut_ptr(), 1, options, queue);
        })?;

        let result = sys::rd_kafka_event_CreateTopics_result(event.0);
        let topics = array(|len| sys::rd_kafka_CreateTopics_result_topics(result, len));
        let created = *topics.first().ok_or(Code::BadMessage)?;
        match check(
            sys::rd_kafka_topic_result_error(created),
            sys::rd_kafka_topic_result_error_string(created),
        ) {
            Err(Failure { code: Code::TopicAlreadyExists, .. }) => Ok(()),
            other => other,
        }
    }
}

/// Reads a setting of a topic. Returns `None` if the broker does not reveal it, as happens to a user without
/// the permission DescribeConfigs.
pub(super) fn topic_setting(
    client: &BaseConsumer<Callbacks>,
    topic: &str,
    setting: &CStr,
) -> Result<Option<String>> {
    let name = c_string(topic)?;
    // SAFETY: as in `describe_topic`. The name of an entry is never null.
    unsafe {
        let resource = sys::rd_kafka_ConfigResource_new(
            sys::rd_kafka_ResourceType_t::RD_KAFKA_RESOURCE_TOPIC,
            name.as_ptr(),
        );
        let resource =
            Owned::new(resource, sys::rd_kafka_ConfigResource_destroy).ok_or(Code::InvalidTopic)?;
        let event = request(client, |native, options, queue| {
            sys::rd_kafka_DescribeConfigs(native, [resource.0].as_mut_ptr(), 1, options, queue);
        })?;

        let result = sys::rd_kafka_event_DescribeConfigs_result(event.0);
        let value = array(|len| sys::rd_kafka_DescribeConfigs_result_resources(result, len))
            .iter()
            .flat_map(|resource| array(|len| sys::rd_kafka_ConfigResource_configs(*resource, len)))
            .find(|entry| CStr::from_ptr(sys::rd_kafka_ConfigEntry_name(**entry)) == setting)
            .map(|entry| sys::rd_kafka_ConfigEntry_value(*entry))
            .filter(|value| !value.is_null());
        Ok(value.map(|value| CStr::from_ptr(value).to_string_lossy().into_owned()))
    }
}

/// The consumer's next offset in one partition, or `None` before it has polled anything. Unlike the call in
/// `rdkafka`, this does not block.
pub(super) fn position(client: &BaseConsumer<Callbacks>, topic: &str, partition: i32) -> Option<u64> {
    let mut list = TopicPartitionList::with_capacity(1);
    list.add_partition(topic, partition);
    // SAFETY: the client and the list are alive during the call.
    unsafe { sys::rd_kafka_position(client.client().native_ptr(), list.ptr()) };
    absolute(list.find_partition(topic, partition)?.offset())
}

/// The high watermark of a partition as of the consumer's last fetch. It does not block.
pub(super) fn cached_high_watermark(
    client: &BaseConsumer<Callbacks>,
    topic: &str,
    partition: i32,
) -> Option<u64> {
    let native = client.client().native_ptr();
    let name = c_string(topic).ok()?;
    let mut low = -1;
    let mut high = -1;
    // SAFETY: the client is alive, and the pointers are valid during the call.
    unsafe {
        sys::rd_kafka_get_watermark_offsets(native, name.as_ptr(), partition, &raw mut low, &raw mut high)
    };
    u64::try_from(high).ok()
}

/// Visits the name and the value of each header. The crate's own accessors panic on a name that is not UTF-8.
pub(super) fn for_each_header(message: &BorrowedMessage<'_>, mut visit: impl FnMut(&[u8], Option<&[u8]>)) {
    let mut headers = ptr::null_mut();
    let mut name = ptr::null();
    let mut value = ptr::null();
    let mut len = 0;

    // SAFETY: the headers, their names and their values belong to the message, and each is used only after
    // its call has succeeded.
    unsafe {
        if Code::from(sys::rd_kafka_message_headers(message.ptr(), &raw mut headers)) != Code::NoError {
            return;
        }
        for index in 0.. {
            let code =
                sys::rd_kafka_header_get_all(headers, index, &raw mut name, &raw mut value, &raw mut len);
            if Code::from(code) != Code::NoError {
                return;
            }
            let value =
                if value.is_null() { None } else { Some(slice::from_raw_parts(value.cast::<u8>(), len)) };
            visit(CStr::from_ptr(name).to_bytes(), value);
        }
    }
}
