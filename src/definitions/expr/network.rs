//! IP addresses and networks, as texts in CIDR notation.

use core::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use super::eval::Fault;

const MALFORMED: Fault = Fault::Argument(&(
    "a text is not an IP address or network",
    "write '192.0.2.7', '192.0.2.0/24' or '2001:db8::/32'",
));
const BAD_PREFIX: Fault =
    Fault::Argument(&("a prefix length is out of range", "IPv4 has 0 to 32 bits, and IPv6 0 to 128"));

/// An address and its prefix length, which by default covers all of it.
pub(super) fn parse(text: &str) -> Result<(IpAddr, u32), Fault> {
    let (address, bits) = text.split_once('/').map_or((text, None), |(address, bits)| (address, Some(bits)));
    let address = address.parse().map_err(|_| MALFORMED)?;
    let bits = bits.map_or(Ok(width(address).into()), str::parse).map_err(|_| MALFORMED)?;
    Ok((address, prefix_length(address, bits)?))
}

/// PostgreSQL's `inner <<= outer`. No IPv6 address is within an IPv4 network.
pub(super) fn contains(outer: &str, inner: &str) -> Result<bool, Fault> {
    let ((outer, bits), (inner, inner_bits)) = (parse(outer)?, parse(inner)?);
    Ok(inner_bits >= bits && masked(inner, bits) == masked(outer, bits))
}

/// The network of an address, with this prefix length.
pub(super) fn of(address: &str, bits: i64) -> Result<String, Fault> {
    let (address, _) = parse(address)?;
    Ok(format!("{}/{bits}", masked(address, prefix_length(address, bits)?)))
}

fn width(address: IpAddr) -> u32 {
    if address.is_ipv4() { Ipv4Addr::BITS } else { Ipv6Addr::BITS }
}

fn prefix_length(address: IpAddr, bits: i64) -> Result<u32, Fault> {
    u32::try_from(bits).ok().filter(|bits| *bits <= width(address)).ok_or(BAD_PREFIX)
}

fn masked(address: IpAddr, bits: u32) -> IpAddr {
    match address {
        IpAddr::V4(address) => (address & Ipv4Addr::from_bits(!u32::MAX.unbounded_shr(bits))).into(),
        IpAddr::V6(address) => (address & Ipv6Addr::from_bits(!u128::MAX.unbounded_shr(bits))).into(),
    }
}
